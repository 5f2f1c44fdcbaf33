"""Readers wait at a closed gate, in order."""

import asyncio
from functools import partial
from itertools import count

from shoal.runtime.node.readable import until_readable
from shoal.runtime.node.state.read_gate import ReadGate
from shoal.runtime.node.state.replica import Replica


def test_readers_run_once_and_in_order_unless_cancelled():
    gate, calls = ReadGate(), []
    gate.is_open = False
    for key in "abcad":
        gate.run(partial(calls.append, key), key)
    gate.run(partial(gate.cancel, "c"), "b")
    gate.release()
    assert not calls

    gate.is_open = True
    gate.release()

    assert (calls, gate.waiting) == (["a", "d"], {})


def test_a_task_keeps_waiting_if_the_gate_closes_before_it_runs():
    async def main():
        gate = (replica := Replica()).read_gate
        gate.is_open = False
        task = asyncio.create_task(until_readable(replica))
        await asyncio.sleep(0)
        gate.is_open = True
        gate.release()
        gate.is_open = False
        await asyncio.sleep(0)
        assert task.cancel()
        await asyncio.wait([task])
        assert not gate.waiting

    asyncio.run(main())


def test_a_closed_gate_repeats_the_last_result():
    gate, numbers, results = ReadGate(), count(1), []
    for gate.is_open in (False, True, False, True):
        results.append(gate.latest(numbers.__next__, 0))

    assert results == [0, 1, 1, 2]
