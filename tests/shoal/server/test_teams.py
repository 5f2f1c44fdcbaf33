"""The ready server's tokens, and the guide to sharing a cluster."""

import re

import aiohttp
import pytest

import kvstore as kv
import shoal.sync
from shoal.drivers.http import serve_clients
from shoal.drivers.http.wire.tokens import new_secret
from shoal.server import serve_admin
from shoal.server.routes import OperatorRoutes
from shoal.server.testing import temporary_server
from tests.manual import blocks, page
from tests.support.guide_service import CLIENTS, Service, block
from tests.support.http_clients import HOST, on_loop
from tests.support.token_servers import Echo, Teams, secret

pytestmark = pytest.mark.real_time

GUIDE = "how-to/teams.md"


async def create_administrator(servers, folder, name):
    connector = aiohttp.UnixConnector(str(folder / "admin.sock"))
    async with (
        serve_admin(servers.servers["a"], None, folder),
        aiohttp.ClientSession(connector=connector) as session,
        session.post(f"http://localhost/administrator/{name}") as response,
    ):
        return response.status, await response.text()


async def with_routes(servers, **options):
    routes = OperatorRoutes(servers.servers["a"], plaintext=True).definitions()
    port = serve_clients(servers.servers["a"], HOST, 0, plaintext=True, routes=routes, **options)
    servers.urls["a"] = servers.url(await servers.enter_async_context(port))


@on_loop
async def test_the_socket_creates_an_administrator(tmp_path_factory):
    folder = tmp_path_factory.mktemp("a")
    async with Teams(teams={}) as servers:
        assert "add ?first" in (await create_administrator(servers, folder, "one"))[1]
        assert (await create_administrator(servers, folder, "one?first"))[0] == 200
        assert await servers.submit(kv.Reconfigure(acl=kv.AclMode.DENY))
        assert "exists" in (await create_administrator(servers, folder, "one"))[1]

        _, created = await create_administrator(servers, folder, "two")

        assert await (await servers.store(token=created)).revoke_token("one")


@on_loop
@pytest.mark.parametrize(
    ("make", "text"),
    [(lambda: kv.Replica(feature_level=4), "feature level 5"), (Echo, "not a `kvstore.Replica`")],
)
async def test_the_socket_creates_no_token_that_could_not_be_used(make, text, tmp_path_factory):
    async with Teams(teams={}, make=make) as servers:
        status, body = await create_administrator(servers, tmp_path_factory.mktemp("a"), "one")

    assert (status, text in body) == (400, True)


@on_loop
async def test_status_and_backup_check_the_token():
    async with Teams() as servers:
        rules = kv.parse_rules('operator = "read"')
        await servers.submit(kv.SetToken(kv.Token("monitor", secret("monitor"), rules=rules)))
        await with_routes(servers)

        found = {
            name: [(await servers.get(path, name))[0] for path in ("/status", "/backup")]
            for name in (None, "other", "billing", "monitor", "admin")
        }

    assert (found.pop("admin"), found.pop("monitor")) == ([200, 200], [200, 403])
    assert [*found.values()] == [[403, 403]] * 3


@on_loop
async def test_a_backup_is_withheld_if_its_token_is_revoked_meanwhile(monkeypatch):
    async def revoke_first(**options):
        await servers.submit(kv.DropToken("admin"))
        return await backup(**options)

    async with Teams() as servers:
        backup = servers.servers["a"].backup
        monkeypatch.setattr(servers.servers["a"], "backup", revoke_first)
        await with_routes(servers)

        assert (await servers.get("/backup", "admin"))[0] == 403


@pytest.mark.parametrize(
    "guard",
    [
        kv.Configure(kv.Config(feature_level=4, acl=kv.AclMode.DENY)),
        kv.SetToken(kv.Token("root", secret=secret("a"), management=True)),
    ],
)
@on_loop
async def test_a_guarded_store_at_level_4_sends_no_backup(guard):
    async with Teams(make=lambda: kv.Replica(feature_level=4)) as servers:
        assert await servers.submit(guard)
        await with_routes(servers)

        assert (await servers.get("/backup", None))[0] == 403


@pytest.mark.slow
def test_the_fixture_takes_a_known_secret(shoal_server):
    exec(block(GUIDE, "add_token"), names := {})
    names["test_billing_stays_within_its_prefix"](shoal_server)
    assert shoal_server.add_token("billing", read="billing/", secret=secret("a")) == secret("a")

    with shoal.sync.connect(shoal_server.url, tls=shoal_server.tls, token=secret("a")) as store:
        assert store.get("billing/total").value == b"7"


@pytest.mark.interop
def test_the_guides_commands_run(tmp_path):
    start = "".join(block(CLIENTS, marker, "bash") for marker in ("peers=", "store status"))
    with Service(tmp_path, extended=True) as service:
        (tmp_path / "invoices.py").write_text(block(GUIDE, "invoice 7"))
        (tmp_path / "declare.sh").write_text(block(GUIDE, "--secret-file", "sh"))
        steps = "".join(blocks(GUIDE, "bash"))

        output = service.shell(start.partition("shoal kv get")[0] + steps)
        metrics = "".join(service.get(name, "metrics") for name in "abc")

    assert blocks(GUIDE, "text")[0] in output
    assert "key read on 'search/index' is denied" in output
    names = [line.split()[0] for line in (tmp_path / "backup.tokens").read_text().splitlines()]
    assert names[2:] == ["admin-2", "billing-2", "monitor", "search"]
    assert re.search(r"(?m)^search/ +0 +67108864 +0 +100000 +0%$", output)
    for name in re.findall(r"shoal_raft_\w+", page(GUIDE)):
        assert f"# TYPE {name} " in metrics


@pytest.mark.interop
def test_the_guides_script_fills_an_empty_store_and_can_be_repeated(tmp_path):
    secrets = {name: new_secret() for name in ("admin", "billing", "search", "monitor")}
    with temporary_server() as server:
        names = "SHOAL_AT", *(f"SHOAL_TLS_{name}_FILE" for name in ("CA", "CERT", "KEY"))
        service = Service(tmp_path)
        service.environment |= secrets | dict(zip(names, (server.url, *server.tls), strict=True))
        with service:
            output = service.shell(2 * block(GUIDE, "--secret-file", "sh"))

        with shoal.sync.connect(server.url, tls=server.tls, token=secrets["search"]) as store:
            store.put("search/x", b"")
    assert output.count("(before: no token)") == 4
    assert len(re.findall(r"(?m)^\w+: (.*) \(before: \1\)$", output)) == 4


@pytest.mark.interop
@pytest.mark.parametrize(("flag", "code"), [("--require-token", 1), ("--no-require-token", 0)])
def test_a_flag_decides_whether_a_token_is_required(flag, code, tmp_path):
    variables = block(CLIENTS, "store status", "bash").partition("shoal kv get")[0]
    script = f"""
        python -m shoal.server a 127.0.0.1:7100 --alone {flag} &
        {block(CLIENTS, "peers=", "bash").splitlines()[-1]}
        {variables}
        shoal token create team --write team/ >secret && echo 0 || echo $?
        shoal kv put x 1 >put && echo 0 || echo $?
    """
    with Service(tmp_path, extended=True) as service:
        assert service.shell(script).split() == ["ready", str(code), str(code)]
