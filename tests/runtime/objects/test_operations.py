"""Operator commands on a cluster whose objects are edited, blocked or cannot be saved."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

import shoal
from shoal.command.main import main
from tests.runtime.objects.shop import eventually, server
from tests.support.admin import _no_signal_handlers, store  # noqa: F401
from tests.support.nodes import play
from tests.support.objects.editions import Edited, Old
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Untyped:
    price: Any = None

    @shoal.writes
    def set(self, price: Decimal) -> None:
        self.price = price

    @shoal.reads
    def get(self) -> Decimal:
        return self.price


@dataclass
class Typed(Untyped):
    price: Decimal | None = None


def test_an_object_that_cannot_be_saved_is_named_and_backed_up_as_its_commands(tmp_path, capsys):
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"

    async def story():
        async with server("n1", tmp_path, Untyped) as one:
            await eventually(one.replicated("shop", Untyped).call, Untyped.set, Decimal(1))
            await until(lambda: "shoal_objects_blocked 1" in one.metrics())
            assert await store(one, "snapshot") == 0
            assert await store(one, "backup", backup) == 0
            assert await store(one, "status", "--json") == 0
            assert "cannot save the object 'shop': Untyped.price would" in capsys.readouterr().out
        words = ["store", "restore", backup, str(restored / "n1"), "--name", "n1"]
        assert await asyncio.to_thread(main, words) == 0
        async with server("n1", restored, Untyped) as one:
            assert await one.replicated("shop", Untyped).call(Untyped.get) == Decimal(1)
        async with server("n1", restored, Typed) as one:
            shop = one.replicated("shop", Typed)
            with pytest.raises(shoal.NotDeployed, match="finish the deploy and call `accept_rep"):
                await shop.call(Typed.get)
            await shop.accept_replay()
            assert await shop.call(Typed.get) == Decimal(1)
            await until(lambda: "shoal_objects_blocked 0" in one.metrics())

    play(story)


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_backup_keeps_history_under_edited_code(tmp_path, capsys, is_blocked):
    backup, restored = str(tmp_path / "backup"), tmp_path / "restored"

    async def story():
        async with server("n1", tmp_path, Old) as one:
            await eventually(one.replicated("shop", Old).call, Old.ping)
            assert await store(one, "snapshot") == 0
            await one.replicated("shop", Old).call(Old.sell, "pen")
            one._core.server.service.objects.close()  # as in a crash, no snapshot is taken
        async with server("n1", tmp_path, Edited if is_blocked else Old) as one:
            if is_blocked:
                await until(lambda: one._core.server.admin.is_caught_up)
                assert await store(one, "status", "--json") == 0  # the store has its quorum
                assert "from before its source changed" in capsys.readouterr().out
            assert await store(one, "backup", backup) == 0
        words = ["store", "restore", backup, str(restored / "n1"), "--name", "n1"]
        assert await asyncio.to_thread(main, words) == 0
        if is_blocked:
            async with server("n1", restored, Edited) as one:
                with pytest.raises(shoal.NotDeployed, match="before its source changed"):
                    await one.replicated("shop", Edited).call(Edited.all)
            async with server("n1", restored, Old):
                pass
        async with server("n1", restored, Edited) as one:
            shop = one.replicated("shop", Edited)
            await eventually(shop.call, Edited.sell, "ink")
            assert await shop.call(Edited.all) == {"pen": 1, "ink": 2}

    play(story)
