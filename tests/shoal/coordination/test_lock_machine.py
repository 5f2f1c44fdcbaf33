"""A state machine that enters, shares, cancels, times out and loses locks through both APIs."""

import asyncio
import threading
from itertools import count

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)

import shoal
from tests.support.nodes import CONSENSUS, LIMITS, QUICK, node
from tests.support.waiting import wait_until

pytestmark = pytest.mark.real_time

#: Long enough that no lock expires on a loaded host.
TTL = 60.0

TIMEOUTS = (None, 0, 0.02)


class Holder:
    """One task or thread that asks for the lock once."""

    def __init__(self, machine, *, is_shared, timeout):
        self.machine, self.is_shared, self.timeout = machine, is_shared, timeout
        self.may_leave = threading.Event()
        self.is_inside = self.is_cancelled = self.was_overlapped = False
        self.hold = self.outcome = self.task = self.woken = None
        self.fencing = 0

    def entered(self, hold, is_held):
        """Record the entry; `is_held` may be called from any thread."""
        with self.machine.guard:
            self.fencing, self.hold = hold.fencing, is_held
            for other in self.machine.holders:
                if other is self or (self.is_shared and other.is_shared) or not is_held():
                    continue
                if other.fencing >= self.fencing > 0:
                    self.machine.violations.append("a later holder has no greater token")
                if other.is_inside:
                    other.was_overlapped = True
                    if other.hold():
                        self.machine.violations.append("two holders")
            self.is_inside = True

    def left(self):
        with self.machine.guard:
            self.is_inside = False

    def in_thread(self, lock, *, uses_block):
        def body(hold):
            own = lock._resource.current(threading.get_ident())
            self.entered(hold, lambda: own.is_held)
            self.may_leave.wait()
            self.left()

        try:
            if uses_block:
                with lock as hold:
                    body(hold)
            elif lock.acquire():
                body(lock)
                lock.release()
            else:
                raise shoal.LockTimeout  # noqa: TRY301
            self.outcome = "released"
        except BaseException as error:  # noqa: BLE001
            self.outcome = type(error).__name__

    async def in_task(self, lock, *, uses_block):
        async def body(hold):
            own = lock._resource.current(asyncio.current_task())
            self.entered(hold, lambda: own.is_held)
            try:
                await self.woken.wait()
            finally:
                self.left()

        if uses_block:
            async with lock as hold:
                await body(hold)
        elif await lock.acquire():
            try:
                await body(lock)
            finally:
                await lock.release()
        else:
            raise shoal.LockTimeout

    def task_ended(self, task):
        error = asyncio.CancelledError() if task.cancelled() else task.exception()
        self.outcome = "released" if error is None else type(error).__name__


@pytest.fixture
def nodes(tmp_path):
    """A blocking server, an asyncio client, and the client's event loop."""
    options = {"bind": "127.0.0.1:0", "profile": QUICK, "limits": LIMITS, "consensus": CONSENSUS}
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        with shoal.sync.Node("n1", directory=tmp_path, **options) as server:
            client = node("web", join=[server.address])
            asyncio.run_coroutine_threadsafe(client.start(), loop).result()
            try:
                asyncio.run_coroutine_threadsafe(client.put("ready", b""), loop).result()
                yield server, client, loop
            finally:
                asyncio.run_coroutine_threadsafe(client.close(), loop).result()
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@pytest.mark.slow
def test_blocks_overlap_only_after_a_loss(nodes):
    server, client, loop = nodes
    names = (f"job{number}" for number in count())

    class Locks(RuleBasedStateMachine):
        def __init__(self):
            super().__init__()
            self.name = next(names)
            self.guard = threading.Lock()
            self.holders, self.threads, self.violations = [], [], []
            self.objects = {}  # reused, and shared between holders
            self.revocations = 0

        @property
        def active(self):
            return [each for each in self.holders if each.outcome is None]

        @rule(
            is_async=st.booleans(),
            is_shared=st.sampled_from([False, False, True]),
            timeout=st.sampled_from(TIMEOUTS),
            uses_block=st.booleans(),
        )
        def enter(self, is_async, is_shared, timeout, uses_block):
            made = (client if is_async else server).lock(
                self.name, ttl=TTL, timeout=timeout, shared=is_shared
            )
            lock = self.objects.setdefault((is_async, is_shared, timeout), made)
            holder = Holder(self, is_shared=is_shared, timeout=timeout)
            with self.guard:
                self.holders.append(holder)
            if is_async:
                holder.woken = asyncio.Event()

                def start():
                    holder.task = loop.create_task(holder.in_task(lock, uses_block=uses_block))
                    holder.task.add_done_callback(holder.task_ended)

                loop.call_soon_threadsafe(start)
            else:
                options = {"uses_block": uses_block}
                thread = threading.Thread(target=holder.in_thread, args=[lock], kwargs=options)
                self.threads.append(thread)
                thread.start()

        def let_go(self, holder):
            holder.may_leave.set()
            if holder.woken is not None:
                loop.call_soon_threadsafe(holder.woken.set)

        @precondition(lambda self: self.holders)
        @rule(index=st.integers(0, 5))
        def leave(self, index):
            self.let_go(self.holders[index % len(self.holders)])

        @precondition(lambda self: self.holders)
        @rule(index=st.integers(0, 5))
        def cancel(self, index):
            holder = self.holders[-1 - index % len(self.holders)]
            if holder.woken is not None:
                holder.is_cancelled = True
                loop.call_soon_threadsafe(lambda: holder.task.cancel())  # noqa: PLW0108 - set later

        @rule()
        def lose(self):
            self.revocations += 1

            def has_ended():
                for each in self.holders:
                    if each.is_inside and not each.hold():
                        self.let_go(each)
                return not revocation.is_alive()

            revocation = threading.Thread(target=server.lock(self.name, ttl=TTL).revoke)
            revocation.start()
            wait_until(has_ended, "the revocation does not end")

        @rule()
        def settle(self):
            def is_settled():
                waiting = [each for each in self.active if each.hold is None]
                return not waiting or any(each.is_inside and each.hold() for each in self.holders)

            wait_until(is_settled, "the lock is free, but a waiter does not get it")

        @invariant()
        def is_exclusive(self):
            assert not self.violations

        def teardown(self):
            for holder in self.holders:
                self.let_go(holder)
            wait_until(lambda: not self.active, "a holder never finishes")
            for thread in self.threads:
                thread.join()
            assert not self.violations
            for holder in self.holders:
                allowed = set() if holder.was_overlapped else {"released"}
                allowed |= {"LockLost"} if self.revocations else set()
                allowed |= {"CancelledError"} if holder.is_cancelled else set()
                allowed |= set() if holder.timeout is None else {"LockTimeout"}
                assert holder.outcome in allowed
            wait_until(
                lambda: server.keys() == ["ready"] and not server.keys("\0shoal/"), "keys are left"
            )

    run_state_machine_as_test(
        Locks,
        settings=settings(
            max_examples=40,
            stateful_step_count=20,
            deadline=None,
            derandomize=True,
            database=None,
            suppress_health_check=list(HealthCheck),
        ),
    )
