"""Makes uvloop the default event loop. Python imports this file if its folder is on the path."""

import asyncio


def install():
    import uvloop  # noqa: PLC0415

    # `asyncio.run` calls the second name. Python 3.14 deprecates the loop policies.
    asyncio.new_event_loop = asyncio.events.new_event_loop = uvloop.new_event_loop


if __name__ == "sitecustomize":
    install()
