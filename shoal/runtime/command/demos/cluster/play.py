"""The steps of the cluster demonstration, in which members freeze, crash, leave and restart."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable
from random import Random

from attrs import frozen

from memberlist import Address
from shoal.base.net.addresses import format_address
from shoal.base.platforms import add_signal_handler, remove_signal_handler
from shoal.base.process.terminal import table, terminal_width
from shoal.errors import reduce_error
from shoal.runtime.command.demos.cluster.member import NEVER, Member
from shoal.runtime.command.demos.cluster.serf_protocol import SERF_VERSIONS
from shoal.runtime.command.demos.cluster.timeline import Timeline
from shoal.runtime.serf.settings import PROFILES

#: The pause between two steps in seconds, so that the user can follow the output.
BREATH = 1.0


@frozen(kw_only=True)
class Options:
    """The options of the demonstration.

    Attributes:
        members: The number of members to run.
        join: Seed addresses of an existing cluster (gossip pool) to join; empty for a new cluster.
        pool: The protocol of the pool to join: `serf`, or plain `memberlist`.
        key: The encryption key for all traffic; None disables encryption.
        bind: The host and port that the first member binds to. Each further member uses the next
            higher port. With port 0, each member selects a free port.
        name: Members are called NAME-1, NAME-2, ...
        profile: The name of the gossip timing profile, such as "local"; a key of `PROFILES`.
        seed: The random seed for choosing the members that fail; None for an unpredictable choice.
        duration: Seconds after which all members leave.
    """

    members: int = 5
    join: tuple[Address, ...] = ()
    pool: str = "serf"
    key: bytes | None = None
    bind: Address = ("127.0.0.1", 0)
    name: str = "shoal"
    profile: str = "local"
    seed: int | None = None
    duration: float = 20.0


class CantStart(Exception):
    """The cluster can't start; the message gives the reason, in one line."""

    def __init__(self, reason: str, code: int) -> None:
        super().__init__(reason)
        self.code = code

    __reduce__ = reduce_error


class Cluster:
    """Runs the members of the demo cluster, and injects faults into those members."""

    def __init__(self, options: Options) -> None:
        self.bind: Address = options.bind
        self.seeds = options.join
        self.key: bytes | None = options.key
        self.rng = Random(options.seed)
        is_guest = bool(self.seeds) and options.pool == "serf"
        versions = SERF_VERSIONS if is_guest else (0, 0, 0)
        self.config = PROFILES[options.profile](app_versions=versions)
        self.members = [Member(f"{options.name}-{i + 1}", self) for i in range(options.members)]
        self.numbers: list[tuple[object, ...]] = []
        self.others = ""
        self.loop = asyncio.get_running_loop()
        self.began = self.loop.time()
        self.timeline = Timeline(
            lambda: self.loop.time() - self.began,
            lambda: [member.name for member in self.up()],
        )

    def up(self) -> list[Member]:
        """Return the members that are running, which excludes paused (frozen) members."""
        return [member for member in self.members if member.is_up]

    async def run(self) -> None:
        """Start all members, join them into one cluster, and inject faults until cancelled.

        Raises:
            CantStart: An address can't be bound, or no seed can be joined.
        """
        for index, member in enumerate(self.members):
            if self.bind[1]:  # the first member uses the given port; the others use the next ports
                member.address = (self.bind[0], self.bind[1] + index)
            try:
                await member.start()
            except OSError as error:
                where = format_address(member.address) if self.bind[1] else self.bind[0]
                raise CantStart(f"can't bind to {where}: {error.strerror}", 2) from None
        for member in self.members:
            self.timeline.say(f"{member.name} listens on {format_address(member.address)}")
        first, *others = self.members
        if self.seeds:
            finished = await first.join(self.seeds)
            reasons = [f"{format_address(seed.seed)}: {seed.reason}" for seed in finished.seeds]
            if finished.contacted == 0:
                raise CantStart(f"can't join {'; '.join(reasons)}", 1)
        for member in others:
            await member.join([*self.seeds, first.address])
        await self._play()

    async def until(self, condition: Callable[[], bool], within: float) -> bool:
        """Wait up to `within` seconds for `condition()` to be true; return False on a timeout."""
        deadline = self.loop.time() + within
        while not condition():
            if self.loop.time() > deadline:
                return False
            await asyncio.sleep(0.02)
        return True

    async def _play(self) -> None:
        """Inject the sequence of faults, and repeat the sequence indefinitely."""
        await self._agree("all members know each other")
        acts = [self._freeze_shortly, self._kill_and_restart, self._leave_and_return]
        while len(self.members) > 1:
            for act in acts:
                await asyncio.sleep(BREATH)
                if len(self.up()) > 1:
                    await act(self.rng.choice(self.up()))
        await asyncio.Event().wait()

    async def _freeze_shortly(self, victim: Member) -> None:
        self.timeline.act(f"freezing {victim.name} until it is suspected (as SIGSTOP would)")
        victim.freeze()
        await self._wait_for_state(victim, "suspect", everybody=False)
        self.timeline.act(f"resuming {victim.name} (as SIGCONT would)")
        victim.thaw()
        await self._wait_for_state(victim, "alive", everybody=True)

    async def _kill_and_restart(self, victim: Member) -> None:
        self.timeline.act(f"killing {victim.name} (as kill -9 would)")
        await victim.kill()
        await self._wait_for_state(victim, "dead", everybody=True)
        await asyncio.sleep(BREATH)
        self.timeline.act(
            f"starting {victim.name} again on its old port; its previous state is lost"
        )
        await self._come_back(victim)

    async def _leave_and_return(self, victim: Member) -> None:
        self.timeline.act(f"letting {victim.name} leave gracefully")
        await victim.leave()
        await self._wait_for_state(victim, "left", everybody=True)
        await asyncio.sleep(BREATH)
        self.timeline.act(f"starting {victim.name} again")
        await self._come_back(victim)

    async def _come_back(self, victim: Member) -> None:
        try:
            await victim.start()
        except OSError as error:
            self.timeline.say(f"{victim.name} cannot restart: {error.strerror}")
            return
        helper = self.rng.choice([member for member in self.up() if member is not victim])
        await victim.join([helper.address])
        await self._agree("all members know each other again")

    async def _agree(self, words: str) -> None:
        """Wait until the running members see each other as alive, then print the message `words`.

        The message is printed even if the wait times out.
        """
        for member in self.up():
            await self._wait_for_state(member, "alive", everybody=True)
        self.timeline.say(words)

    async def _wait_for_state(self, victim: Member, state: str, *, everybody: bool) -> None:
        """Wait until the other running members see `victim` in `state`.

        If `everybody` is false, wait only until one of those members sees that state. After 60
        probe intervals, print a message and stop waiting.
        """
        goals = {"dead": ("dead", "gone")}.get(state, (state,))

        def is_seen() -> bool:
            views = [view(other, victim.name) in goals for other in self.up() if other != victim]
            return all(views) if everybody else any(views)

        if not await self.until(is_seen, 60.0 * self.config.probe_interval):
            self.timeline.say(f"(gave up waiting for {victim.name} to be {state})")

    async def leave(self) -> None:
        """Resume any paused members, and then make all running members leave the cluster."""
        for member in self.members:
            if member.fate == "frozen":
                member.thaw()
        self.timeline.act("all members leave")
        self.timeline.is_over = True
        self.others = self._others()
        self.numbers = [numbers(member) for member in self.members if member.fate != NEVER]
        await asyncio.gather(*(member.leave() for member in self.up()))
        self.timeline.say("done")

    async def close(self) -> None:
        """Stop all members of the demonstration abruptly, without a graceful leave."""
        for member in self.members:
            if member.fate != NEVER:
                await member.kill()

    def summary(self) -> str:
        """Return a table with each member's final status and statistics, such as probes sent.

        A member's statistics end at the time when the member began to leave.
        """
        heads = ("member", "incarnation", "knows", "health", "probes", "unanswered", "suspicions")
        more = ("refutations", "packets out", "kB out", "rejected", "fate")
        fates = {member.name: member.fate for member in self.members}
        rows = [(*row, fates[str(row[0])]) for row in self.numbers]
        note = (
            "\n\n(each member's counters cover the time from its last start until it began to "
            "leave)"
        )
        return table((*heads, *more), rows, terminal_width()) + note + self.others

    def _others(self) -> str:
        """Return a line that lists the cluster members in other processes; "" if there are none."""
        ours = {member.name for member in self.members}
        nodes = self.up()[0].machine.nodes if self.up() else ()
        seen = [f"{n.name} ({n.state.name.lower()})" for n in nodes if n.name not in ours]
        return f"\nothers in the pool: {', '.join(seen)}" if seen else ""


def view(observer: Member, name: str) -> str:
    """Return the state of the member `name` in the member list of `observer`.

    The result is "gone" if `observer` does not know the member.
    """
    node = observer.machine.member(name)
    return "gone" if node is None else str(node.state.name.lower())


def numbers(member: Member) -> tuple[object, ...]:
    """Return a member's row of the summary table, with statistics since its last start."""
    machine, stats = member.machine, member.machine.stats
    return (
        member.name,
        machine.incarnation,
        len(machine.members),
        machine.health,
        stats.probes,
        stats.probes_failed,
        stats.suspicions,
        stats.refutations,
        stats.packets_sent,
        round(stats.bytes_sent / 1000, 1),
        sum(stats.rejected.values()),
    )


async def run(options: Options, program: str = "shoal cluster") -> int:
    """Run until the duration elapses or a signal arrives, then leave; return the exit code."""
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGTERM):
        add_signal_handler(loop, number, stop.set)
    cluster = Cluster(options)
    work, stopped = asyncio.ensure_future(cluster.run()), asyncio.ensure_future(stop.wait())
    await asyncio.wait(
        (work, stopped), timeout=options.duration, return_when=asyncio.FIRST_COMPLETED
    )
    work.cancel()
    stopped.cancel()
    outcome, _ = await asyncio.gather(work, stopped, return_exceptions=True)
    if isinstance(outcome, CantStart):
        await cluster.close()
        print(f"{program}: {outcome}", file=sys.stderr)
        return outcome.code
    if isinstance(outcome, Exception):
        raise outcome
    for number in (signal.SIGINT, signal.SIGTERM):  # a second signal exits immediately
        remove_signal_handler(loop, number)
    await cluster.leave()
    print(f"\n{cluster.summary()}")
    return 0
