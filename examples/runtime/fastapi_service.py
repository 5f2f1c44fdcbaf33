"""A box office as a FastAPI service: any server sells the next seat, and no seat is sold twice.

    python fastapi_service.py n1 127.0.0.1:7001 &
    python fastapi_service.py n2 127.0.0.2:7001 127.0.0.1:7001 &
    python fastapi_service.py n3 127.0.0.3:7001 127.0.0.1:7001 &
    curl --retry 30 --retry-connrefused 127.0.0.2:8000/tickets --json '{"customer": "ann"}'

`test_fastapi_service.py` runs the service unchanged under faults, with HTTP clients.
"""

import os
from argparse import ArgumentParser, RawTextHelpFormatter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime

import uvicorn
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

import shoal

KEY = os.environ.get("SHOAL_KEY")  # required beyond loopback


class Order(BaseModel):
    """The body of a request for a ticket."""

    customer: str


class Ticket(Order):
    """A sold seat."""

    seat: int
    sold_at: datetime


async def take_seat(node: shoal.Node) -> int:
    """Return the number of the next free seat, and mark the seat as taken."""
    while True:
        last = await node.get("last-seat")
        seat = int(last.value) + 1 if last else 1
        with suppress(shoal.Conflict):  # a concurrent request took the seat
            await node.put("last-seat", b"%d" % seat, if_revision=last.mod_revision if last else 0)
            return seat


def create_app(node: shoal.Node) -> FastAPI:
    """Return the web application, which starts and stops the node."""

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        async with node:
            yield

    app = FastAPI(lifespan=lifespan)

    @app.post("/tickets")
    async def sell(order: Order) -> Ticket:
        seat = await take_seat(node)
        ticket = Ticket(customer=order.customer, seat=seat, sold_at=datetime.now(UTC))
        await node.put(f"tickets/{seat}", ticket.model_dump_json().encode())
        print(f"sells seat {seat} to {order.customer}")
        return ticket

    @app.get("/tickets")
    async def tickets() -> list[Ticket]:
        return [Ticket.model_validate_json(entry.value) for entry in await node.list("tickets/")]

    @app.exception_handler(shoal.ShoalError)
    async def unavailable(_: Request, error: Exception) -> JSONResponse:
        return JSONResponse({"detail": str(error)}, status_code=503)

    return app


def main(name: str, address: str, *others: str) -> None:
    """Serve HTTP on port 8000 of the node's address."""
    node = shoal.Node(name, directory=name, bind=address, join=others, key=KEY, expect=3)
    uvicorn.run(create_app(node), host=address.rpartition(":")[0], port=8000, access_log=False)


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("name", help="the name of this server and its directory")
    parser.add_argument("address", help="HOST:PORT")
    parser.add_argument("others", nargs="*", default=[], help="the addresses to join")
    args = parser.parse_args()
    main(args.name, args.address, *args.others)
