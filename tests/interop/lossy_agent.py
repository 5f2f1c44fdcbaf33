"""Runs Shoal's Serf agent with packet loss: `python lossy_agent.py LOSS FLAG ...`.

`LOSS` is the probability that the driver drops an incoming or outgoing packet.
"""

from __future__ import annotations

import sys
from pathlib import Path
from random import Random
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent.parent))

from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.serf import process, service


def lossy(loss: float) -> type[Driver[Any]]:
    """Return a driver class whose combined sending and receiving loss rate is `loss`."""
    rng = Random(1)
    each_way = 1.0 - (1.0 - loss) ** 0.5

    class LossyTransport:
        def __init__(self, transport: Any) -> None:
            self._transport = transport

        def sendto(self, data: bytes, to: Any) -> None:
            if rng.random() >= each_way:
                self._transport.sendto(data, to)

        def close(self) -> None:
            self._transport.close()

    class LossyDriver(Driver[Any]):
        def __setattr__(self, name: str, value: Any) -> None:
            if name == "_packets" and value is not None:
                value = LossyTransport(value)
            super().__setattr__(name, value)

        def datagram_received(self, data: bytes, addr: tuple[Any, ...]) -> None:
            if rng.random() >= each_way:
                super().datagram_received(data, addr)

    return LossyDriver


if __name__ == "__main__":
    vars(service)["Driver"] = lossy(float(sys.argv[1]))
    sys.exit(process.main(sys.argv[2:], "shoal agent"))
