"""Signal functions affect only the simulated process that calls them.

The tests send SIGWINCH, which the real process ignores if a function is not simulated.
"""

import signal
import threading
import time
from signal import SIG_BLOCK, SIG_SETMASK, SIG_UNBLOCK, SIGTERM, SIGWINCH

import pytest

from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate, story


def test_pthread_kill_runs_the_handler_of_the_simulated_process():
    def program():
        signal.signal(SIGWINCH, lambda number, _: print(number.name))
        signal.pthread_kill(threading.get_ident(), 0)
        signal.pthread_kill(threading.get_ident(), SIGWINCH)
        time.sleep(1.0)

    assert simulate(program, seconds=2).printed == ["SIGWINCH"]


def test_each_process_has_a_separate_signal_mask():
    async def program():
        print(SIGWINCH in signal.pthread_sigmask(SIG_BLOCK, [SIGWINCH]))

    before = signal.pthread_sigmask(SIG_BLOCK, [])
    try:
        assert simulate(program, hosts=2, seconds=1).printed == ["False", "False"]
    finally:
        assert signal.pthread_sigmask(SIG_SETMASK, before) == before


def test_a_blocked_signal_is_delivered_when_it_is_unblocked():
    def program():
        signal.pthread_sigmask(SIG_BLOCK, [SIGTERM])
        time.sleep(3.0)
        print(signal.sigpending() == {SIGTERM})
        signal.pthread_sigmask(SIG_UNBLOCK, [SIGTERM])
        print("survives")

    cluster = simulate(program, Fault(1, "terminate", "n1", 9), seconds=3.5)
    assert cluster.printed == ["True"]
    assert story(cluster)[-1] == "n1 ends with exit code 143"


def test_the_signal_mask_of_a_worker_thread_does_not_block_the_main_thread():
    def program():
        signal.signal(SIGTERM, lambda *_: print("handles"))
        threading.Thread(target=signal.pthread_sigmask, args=(SIG_BLOCK, [SIGTERM])).start()
        time.sleep(9.0)

    assert simulate(program, Fault(1, "terminate", "n1", 9), seconds=2).printed == ["handles"]


@pytest.mark.skipif(not hasattr(signal, "sigtimedwait"), reason="not available on macOS")
@pytest.mark.parametrize("delay", [0.0, 2.0])
@pytest.mark.parametrize(
    "wait",
    [
        lambda: signal.sigtimedwait([SIGTERM], 5.0).si_signo,
        lambda: signal.sigwaitinfo([SIGTERM]).si_signo,
        lambda: signal.sigwait([SIGTERM]),
    ],
    ids=["sigtimedwait", "sigwaitinfo", "sigwait"],
)
def test_a_program_can_wait_for_a_blocked_signal(wait, delay):
    def program():
        signal.signal(SIGTERM, lambda *_: print("handles"))
        signal.pthread_sigmask(SIG_BLOCK, [SIGTERM])
        print(signal.sigtimedwait([SIGTERM], 0.5), time.monotonic())
        time.sleep(delay)
        print(wait() == SIGTERM, signal.sigpending())

    cluster = simulate(program, Fault(1, "terminate", "n1", 9), seconds=4)
    assert cluster.printed == ["None 0.5", "True set()"]
