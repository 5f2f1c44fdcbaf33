"""Servers with tokens. Each token's secret is its name after `shoal_`."""

import aiohttp

import kvstore as kv
from raft.sessions import Command, Register, encode_request
from raft.sessions.replies import decode_reply
from shoal.drivers.http.wire.tokens import new_token
from tests.support.store_clients import Servers
from tests.support.stream_peers import Peer

TEAMS = {
    "admin": {"admin": True},
    "billing": {"write": "billing/", "read": "config/"},
    "search": {"write": "search/"},
    "reader": {"read": "billing/"},
}
REGISTER = encode_request(Register())


def secret(name):
    return name and f"shoal_{name}"


def bearer(name):
    return {"Authorization": f"Bearer {secret(name)}"} if name else {}


class Echo:
    def apply(self, index, command):
        return b"ran " + command

    def query(self, query):
        return b"read " + query

    def snapshot(self):
        return b""

    def restore(self, data):
        pass

    state_digest = snapshot


class TokenPeer(Peer):
    async def raw(self, call, body):
        """Return the status and the body of the response to a call with these bytes."""
        await self.send((1, call, body))
        return (await self.responses(1))[0]

    async def execute(self, request):
        status, body = await self.raw("execute", request)
        assert status == 200, body
        return decode_reply(request, body)

    async def register(self):
        return (await self.execute(REGISTER)).session


def request(session, serial, command, actor=None):
    data = command if isinstance(command, bytes) else kv.encode_command(command, actor=actor)
    return encode_request(Command(session, serial, serial, data))


class Teams(Servers):
    def __init__(self, *arguments, teams=TEAMS, **options):
        super().__init__(*arguments, **options)
        self.teams = teams

    async def __aenter__(self):
        await super().__aenter__()
        self.http = await self.enter_async_context(aiohttp.ClientSession())
        for name, rights in self.teams.items():
            await self.grant(name, **rights)
        return self

    async def grant(self, name, **rights):
        assert await self.submit(kv.SetToken(new_token(name, secret(name), **rights)))

    async def as_team(self, name, **options):
        return await self.store(token=secret(name), **options)

    async def peer(self, name, at="a"):
        socket = await self.http.ws_connect(f"{self.urls[at]}/execute", headers=bearer(name))
        self.push_async_callback(socket.close)
        await (peer := TokenPeer(socket)).receive()
        return peer

    async def get(self, path, name):
        async with self.http.get(self.urls["a"] + path, headers=bearer(name)) as response:
            return response.status, await response.read()

    def inspect(self, function):
        return self.servers["a"].read(lambda application: function(application.store))

    async def last_index(self):
        await self.inspect(id)
        return self.servers["a"].status().applied_index
