"""`shoal rotate-key`, and members and clients with several keys."""

import asyncio
import base64
from contextlib import AsyncExitStack

import pytest

import shoal
from shoal.command.main import main
from tests.support.admin import cluster, is_ready
from tests.support.nodes import node, play, where
from tests.support.ports import free_place
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

OLD, NEW = (base64.b64encode(letter * 32).decode() for letter in (b"o", b"n"))
BOTH = f"{OLD},{NEW}"


@pytest.fixture(autouse=True)
def _no_signal_handlers(monkeypatch):
    monkeypatch.setattr("shoal.runtime.command.rotate_key.run", asyncio.run)


async def rotate(at, key=BOTH):
    words = ["rotate-key", "--at", where(at), "--key", key, "--bind", "127.0.0.1:0"]
    return await asyncio.to_thread(main, words)


def keys(member):
    return [base64.b64encode(key).decode() for key in member.machine.keys]


def test_a_rotation_with_restarts_causes_no_client_error(tmp_path, capsys):
    async def story():
        async with AsyncExitStack() as stack:
            servers = await cluster(stack, tmp_path, 3, key=OLD)
            url = "shoal://" + ",".join(map(where, servers))
            client = await stack.enter_async_context(shoal.connect(url, key=BOTH, timeout=20))
            count, is_over = 0, False

            async def write():
                nonlocal count
                while not is_over:
                    await client.increment("count")
                    count += 1
                    await asyncio.sleep(0.01)

            async def restart(number):
                old = servers[number]
                bind = where(old)
                await old.close()
                new = node(old.name, tmp_path, key=BOTH, bind=bind)
                servers[number] = await stack.enter_async_context(new)
                await until(lambda: all(map(is_ready, servers)))

            async with client.lock("never lost"), asyncio.TaskGroup() as group:
                group.create_task(write())
                group.create_task(write())
                rotation = group.create_task(rotate(servers[0]))
                await until(lambda: NEW in keys(servers[1]), pause=0.001)
                await restart(1)
                assert await rotation == 0
                assert keys(servers[0]) == keys(servers[2]) == [NEW]
                await restart(0)
                assert keys(servers[0]) == [NEW, OLD]
                before = count
                await until(lambda: count > before + 5)
                is_over = True

            assert int((await client.get("count")).value) == count
            with pytest.raises(shoal.Unreachable):
                await shoal.connect(f"shoal://{where(servers[2])}", key=OLD).start()
            async with shoal.connect(f"shoal://{where(servers[2])}", key=[OLD, NEW]) as late:
                await late.put("late", b"")

    play(story)
    assert "members have only the new key: n1, n2, n3" in capsys.readouterr().out


def test_a_client_finds_the_new_key_without_the_member_list(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.runtime.remote.shoal.AGAIN", 1000.0)

    async def story():
        async with node("n1", tmp_path, key=OLD) as server:
            await until(lambda: is_ready(server))
            async with shoal.connect(f"shoal://{where(server)}", key=BOTH, timeout=20) as client:
                await client.put("before", b"")
                assert await rotate(server) == 0
                await client.put("after", b"")

    play(story)


def test_a_member_that_starts_first_adopts_the_key_of_a_later_seed():
    async def story():
        async with node("seed", key=NEW) as seed:
            place = where(seed)
        async with (
            node("early", key=BOTH, join=[place]) as early,
            node("seed", key=NEW, bind=place),
        ):
            await early.wait_for(2)
            assert keys(early) == [NEW, OLD]

    play(story)


def test_a_member_object_keeps_the_new_key_when_it_starts_again():
    async def story():
        member = node("member", key=OLD)
        async with member:
            assert await rotate(member) == 0
        async with member:
            assert keys(member) == [NEW]

    play(story)


def test_without_the_current_key_nothing_changes(capsys):
    async def story():
        async with node("member", key=OLD) as member:
            assert await rotate(member, NEW) == 1
            assert keys(member) == [OLD]

    play(story)
    assert "does --key include the current key?" in capsys.readouterr().err


@pytest.mark.parametrize("key", [[], f"{OLD},", [OLD, "short"]])
def test_an_invalid_list_of_keys_is_refused(key):
    with pytest.raises(ValueError, match="key"):
        shoal.Member("member", key=key)


def test_a_single_key_is_refused_before_it_revokes_the_new_one(capsys):
    async def story():
        async with node("member", key=BOTH) as member:
            assert await rotate(member, OLD) == 1
            assert keys(member) == [OLD, NEW]

    play(story)
    assert "nothing changed" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("installed", "given", "change", "warns"),
    [
        (OLD, BOTH, "revoked key 1 of --key", False),
        (BOTH, BOTH, "revoked key 1 of --key", False),
        (f"{NEW},{OLD}", BOTH, "revoked key 1 of --key", True),
        (OLD, f"{NEW},{OLD}", "nothing changed", True),
    ],
    ids=["first run", "interrupted after install", "interrupted after use", "wrong order"],
)
def test_the_command_says_what_it_changed(installed, given, change, warns, capsys):
    async def story():
        async with node("member", key=installed) as member:
            assert await rotate(member, given) == 0
            assert keys(member) == given.split(",")[1:]

    play(story)
    out, err = capsys.readouterr()
    assert out.splitlines()[0] == change
    assert ("already used the last key" in err) == ("the new key" not in out) == warns


def test_failed_and_departed_members_are_named_and_a_killed_run_is_not_awaited(capsys):
    async def story():
        async with node("member", key=OLD) as member:
            others = {"key": OLD, "join": [where(member)]}
            async with node("gone", **others), node("crashed", **others) as crashed:
                await member.wait_for(3)
                await crashed.close()
            await until(lambda: len(member.members) == 1)
            async with node("rotate-key-killed", **others) as killed:
                await killed.close()
            assert await rotate(member) == 0

    play(story)
    *_, departed, failed = capsys.readouterr().err.splitlines()
    assert departed.endswith("need the new key to return: gone")
    assert failed.endswith("need the new key to rejoin: crashed")


def test_join_tries_every_key():
    async def story():
        async with node("seed", key=NEW) as seed, node("member", key=BOTH) as member:
            assert await member.join([where(seed)]) == 1
            assert keys(member) == [NEW, OLD]

    play(story)


@pytest.mark.parametrize("form", ["{}, {}", "shoal://{},{}/"])
def test_every_command_accepts_several_addresses(form, tmp_path, monkeypatch):
    for module in ("command.kv.actions", "runtime.command.store.connection"):
        monkeypatch.setattr(f"shoal.{module}.run", asyncio.run)
    rotation = "rotate-key --bind 127.0.0.1:0"

    async def story():
        async with node("n1", tmp_path, key=OLD) as server:
            monkeypatch.setenv("SHOAL_AT", form.format(free_place(), where(server)))
            monkeypatch.setenv("SHOAL_KEY", BOTH)
            for line in ("members", "kv put a b", "queue show q", "store status", rotation):
                assert await asyncio.to_thread(main, line.split()) == 0, line

    play(story)
