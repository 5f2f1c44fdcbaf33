"""A forwarded TCP port."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress


@asynccontextmanager
async def forwarded(to, port=0, make_socket=socket.socket):
    """Forward a TCP port of 127.0.0.1 to the address `to`, and yield it as HOST:PORT."""

    async def copy(reader, writer):
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)
                await writer.drain()
        writer.close()

    async def serve(reader, writer):
        with make_socket() as out, suppress(OSError, asyncio.CancelledError):
            tasks.add(asyncio.current_task())
            out.setblocking(False)
            await asyncio.get_running_loop().sock_connect(out, to)
            back, forth = await asyncio.open_connection(sock=out.dup())
            try:
                await asyncio.gather(copy(reader, forth), copy(back, writer))
            finally:
                forth.close()
        writer.close()

    tasks = set()
    async with await asyncio.start_server(serve, "127.0.0.1", port) as listener:
        try:
            yield f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks)
