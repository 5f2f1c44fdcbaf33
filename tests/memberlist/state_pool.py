"""A simulated pool whose members have state, and a checker of the rules that the copies obey."""

from collections import Counter, defaultdict

from memberlist import (
    Config,
    KeyChanged,
    Keyring,
    Memberlist,
    MemberRestarted,
    MemberState,
    StateTooLarge,
)
from memberlist.state.copies import hash64
from memberlist.testing import Cluster


class Pool:
    """With `checked`, every event is compared with the history of the owner's map."""

    def __init__(
        self, seed=1, *, checked=True, key=None, same_seeds=False, plain=(), by_name=False, **config
    ):
        self.states = {}
        self.history = defaultdict(lambda: [{}])
        self.mirrors = {}  # the copies, as each member's events describe them
        self.reached = {}  # each copy's position in its owner's history
        self.lives = Counter()
        self.configs = {}
        self._key, self._same_seeds, self._plain = key, same_seeds, plain
        self.cluster = Cluster(
            self._make,
            seed=seed,
            config=Config.lan(**config),
            on_event=self._check if checked else None,
            check=checked,
            trace=checked,
            check_every=7,
            by_name=by_name,
        )
        self.run = self.cluster.run

    def _make(self, birth):
        name = birth.name
        member = Memberlist(
            name,
            birth.address,
            self.configs.get(name, birth.config),
            rng=birth.rng,
            now=birth.now,
            known=birth.known,
            keyring=self._key and Keyring([self._key]),
            entropy=birth.rng.randbytes,
        )
        if name not in self._plain:
            self.states[name] = MemberState(member)
        if self._same_seeds:  # and the same clock: every start draws the same generations
            self.states[name]._gossip._new_generation = lambda salt: hash64(salt) | 1
        self.mirrors[name], self.reached[name] = defaultdict(dict), Counter()
        self.history[name].append({})
        self.lives[name] += 1
        return member

    def _check(self, name, event):
        if type(event) is MemberRestarted:
            assert self.lives[event.member] > 1, f"{event.member} never restarted"
        if type(event) is not KeyChanged:
            return
        owner, mirror = event.member, self.mirrors[name][event.member]
        assert mirror.get(event.key) != event.value, "an event reports no change"
        if event.value is None:
            del mirror[event.key]
        else:
            mirror[event.key] = event.value
        if (copy := self.states[name].of(owner)) and not self._same_seeds:
            later = self.history[owner][self.reached[name][owner] :]
            assert copy in later, f"{name}'s copy of {owner} went back, or never existed"
            self.reached[name][owner] += later.index(copy)

    def write(self, name, key, value):
        state = self.states[name]
        if value is None:
            state.delete(key, self.cluster.now)
        else:
            state.set(key, value, self.cluster.now)
        self.history[name].append(dict(state.of(name)))
        self.cluster.pump(name)

    def restart(self, name, seed):
        self.cluster.restart(name)
        self.cluster.join(name, seed)

    def has_converged(self):
        running = [name for name in self.cluster.machines if name in self.states]
        return all(
            self.states[name].of(owner) == self.history[owner][-1]
            for name in running
            for owner in running
        )

    def converge(self, within=30.0):
        assert self.cluster.run_until(self.has_converged, within), "the copies did not converge"
        if self.cluster.on_event:
            for name in self.states.keys() & self.cluster.machines.keys():
                state, mirrors = self.states[name], self.mirrors[name]
                reported = {owner: keys for owner, keys in mirrors.items() if keys}
                assert reported == {owner: state.of(owner) for owner in state.owners}
                self.cluster.machine(name).check_invariants()

    def traffic(self):
        return self.cluster.bytes + self.cluster.connections.bytes


def play(rng, *, steps=60, **options):
    """Make random changes and faults, then heal the network and require convergence."""
    pool = Pool(
        rng.getrandbits(32),
        state_size_max=4000,
        gossip_to_the_dead_time=3.0,
        suspicion_timeout_max_mult=1,
        heal_interval=3.0,
        push_pull_interval=5.0,
        **options,
    )
    cluster = pool.cluster
    names = cluster.start(4)
    cluster.conditions(loss=rng.choice([0, 0.1, 0.3]), duplication=0.1, reordering=0.3)
    for step in range(steps):
        name, other = rng.sample(names, 2)
        key, action = rng.choice("abc") * rng.choice([1, 500]), rng.random()
        if action < 0.08 or (cluster.is_paused(name) and action < 0.3):
            (cluster.resume if cluster.is_paused(name) else cluster.pause)(name)
        elif cluster.is_paused(name):
            continue
        elif action < 0.16:
            pool.restart(name, other)
            pool.write(name, key, b"%d" % step)
        elif action < 0.24:
            side = rng.sample(names, rng.choice([1, 2]))
            cluster.partition(side, [each for each in names if each not in side])
        elif action < 0.32:
            cluster.heal()
        elif action < 0.36:
            cluster.throttle(name, rng.choice([None, 4000, 16_000]), queue_size=8000)
        elif action < 0.55:
            pool.write(name, key, None)
        else:
            before = pool.states[name].of(name)
            try:
                pool.write(name, key, (b"%d" % step).ljust(rng.choice([3, 3, 1500])))
            except StateTooLarge:
                assert pool.states[name].of(name) == before
        pool.run(rng.choice([0.0, 0.05, 0.3, 1.0, 12.0]))
    cluster.heal()
    cluster.conditions(loss=0.0, duplication=0.0, reordering=0.0)
    for name in names:
        if cluster.is_paused(name):
            cluster.resume(name)
    for name in names[1:]:
        cluster.join(name, names[0])
    pool.converge(120.0)
    return pool


def play_transfers(rng):
    """Make large changes and faults on slow links, then bound the time and traffic to converge."""
    pool = Pool(rng.getrandbits(32), checked=False, compression=False, by_name=rng.random() < 0.2)
    cluster, rate = pool.cluster, rng.choice([16_000, 125_000, 1_000_000])
    cluster.conditions(latency=rng.choice([(0.0005, 0.0015), (0.025, 0.025)]))
    names = cluster.start(rng.randint(2, 5))
    for _ in range(3):
        action = rng.choice(["write", "write", "join", "restart"])
        name, other = rng.sample(names, 2)
        if action == "write":
            for writer in rng.sample(names, rng.randint(1, len(names))):
                pool.write(writer, "k", rng.randbytes(rng.randrange(min(10 * rate, 10**6))))
        elif action == "join":
            names.append(name := cluster.add(f"n{len(names) + 1}"))
            cluster.join(name, other)
        else:
            pool.restart(name, other)
        if rng.random() < 0.6:
            cluster.throttle(name, rate, queue_size=rng.choice([1 << 16, 1 << 18, 1 << 22]))
        if rng.random() < 0.5:
            pool.run(rng.uniform(0.0, 5.0))
            _disturb(pool, rng, rng.choice(names))
        _check_progress(pool, rate)


def _disturb(pool, rng, name):
    cluster = pool.cluster
    rng.choice(
        [
            lambda: cluster.partition([name]),
            lambda: cluster.pause(name),
            lambda: cluster.conditions(loss=0.2, reordering=0.3),
        ]
    )()
    pool.run(rng.uniform(0.1, 5.0))
    cluster.heal()
    cluster.resume(name)
    cluster.conditions(loss=0.0, reordering=0.0)
    for other in cluster.names[1:]:
        cluster.join(other, "n1")


def _check_progress(pool, rate):
    useful = sum(
        len(value)
        for state in pool.states.values()
        for owner in pool.states
        for key, value in pool.history[owner][-1].items()
        if state.of(owner).get(key) != value
    )
    began, before, limit = pool.cluster.now, pool.traffic(), 20.0 + 2 * useful / rate
    has_converged = pool.cluster.run_until(pool.has_converged, limit)
    assert has_converged, f"progress: {useful} bytes at {rate} bytes/s took more than {limit:.0f} s"
    sent, upkeep = pool.traffic() - before, 2000 * len(pool.states) * (pool.cluster.now - began + 1)
    assert sent <= 2 * useful + upkeep, f"waste: {sent} bytes were sent to copy {useful} bytes"
