"""An engine that runs members and nodes on the test's event loop, not on the I/O thread."""

import asyncio


class SameLoop:
    is_forked = False
    is_here = True

    async def run(self, work):
        return await work

    async def call(self, begin, *arguments):
        return await begin(*arguments)

    async def peek(self, question, *arguments):
        await asyncio.sleep(0)
        return question(*arguments)

    def ask(self, question):
        return question()

    look = ask

    def wait(self, work, *, until=None):
        work.close()
        raise RuntimeError("shoal.sync can't run on the caller's event loop: use shoal.Node")

    def core(self, kind):
        return kind
