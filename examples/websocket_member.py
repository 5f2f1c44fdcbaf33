"""A member with events and queries whose only transport is a WebSocket to a relay.

    python websocket_relay.py 7200
    python websocket_member.py ws://127.0.0.1:7200 a
    python websocket_member.py ws://127.0.0.1:7200 b a

The arguments are the relay, the member's name and the members to join. The commands on standard
input are `fire TEXT`, `query` and `leave`.
"""

import sys
from contextlib import suppress
from queue import Empty, SimpleQueue
from random import Random
from threading import Thread
from time import monotonic

from websockets.sync.client import connect

import serfevents as serf
from memberlist import SendMessage
from shoal import SerfAgent

url, name, *seeds = sys.argv[1:]
agent = SerfAgent(name, None, rng=Random(), now=monotonic())
inbox: SimpleQueue[str | bytes] = SimpleQueue()
with connect(f"{url}/{name}", proxy=None) as relay:
    for source in (relay, sys.stdin):
        Thread(target=list, args=(map(inbox.put, source),), daemon=True).start()
    if seeds:
        agent.join(seeds, monotonic())
    while (due := agent.next_timeout()) is not None:
        while (output := agent.poll()) is not None:
            match output:
                case SendMessage(to, data):
                    relay.send(to.encode() + b"\n" + data)
                case serf.QueryReceived():
                    agent.respond(output, name.encode(), monotonic())
                case serf.MembersChanged() | serf.UserEventReceived() | serf.QueryAnswered():
                    print(output, flush=True)
        with suppress(Empty):
            item = inbox.get(timeout=max(due - monotonic(), 0))
            match item if isinstance(item, bytes) else item.split():
                case bytes(data):
                    agent.receive_message(data, monotonic())
                case ["fire", text]:
                    agent.fire("deploy", text.encode(), monotonic())
                case ["query"]:
                    agent.query("who", b"", monotonic())
                case ["leave"]:
                    agent.leave(monotonic())
        agent.handle_timeout(monotonic())
