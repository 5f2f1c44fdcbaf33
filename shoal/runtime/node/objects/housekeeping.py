"""The work that follows a change: publishing the manifest, trial saves, and reports.

A pass runs shortly after an event, and repeats only while work is pending.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

from kvstore.codec.codec import encode_command
from kvstore.commands import Delete, Put
from raft import Role
from shoal.errors import ShoalError
from shoal.runtime.node.objects.admission import Admission
from shoal.runtime.node.objects.catch_up import CatchUp
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.health import Health
from shoal.runtime.node.objects.instance import CommandId, Instance, Saved
from shoal.runtime.node.objects.journal import Journal
from shoal.runtime.node.objects.manifests import MANIFESTS, Manifest, encode_manifest, keys_under
from shoal.runtime.node.objects.replica import control_name
from shoal.runtime.node.objects.scheduler import Scheduler
from shoal.runtime.node.state.limits import RESPONSE_BYTES

LOGGER = logging.getLogger("shoal.node")

#: Seconds from an event to the next pass. The short delay applies during a deploy.
DELAY: Final = 0.5
SHORT_DELAY: Final = 0.05

#: The pause between two trial saves of an object: at least this many seconds, and this many times
#: the duration of the last one.
TRIAL_INTERVAL: Final = 2.0
TRIAL_COST_FACTOR: Final = 50


class Housekeeping:
    def __init__(
        self,
        scheduler: Scheduler,
        definitions: Mapping[str, ServerDefinition],
        health: Health,
        admission: Admission,
        catch_up: CatchUp,
    ) -> None:
        self._scheduler, self._replica, self._raft = scheduler, scheduler.replica, scheduler.raft
        self._definitions, self._health = definitions, health
        self._admission, self._catch_up = admission, catch_up
        self._timer: asyncio.TimerHandle | None = None
        self._seen: object = None
        self._manifest: Manifest | None = None
        self._encoded = b""
        self._is_publishing = self._has_warned = False
        self._is_deploying = True
        self._retained: frozenset[CommandId] | None = None

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def notice(self, *, has_work: bool) -> None:
        """Schedule a pass if the log or the leader has changed, or a thread has got work."""
        if self._timer is None:
            seen, self._seen = self._seen, (self._replica.index, self._raft.leader)
            if has_work or seen != self._seen:
                self._schedule(SHORT_DELAY if self._is_deploying else DELAY)

    def hurry(self) -> None:
        self.close()
        self._schedule(0.0)

    def _schedule(self, delay: float) -> None:
        if not self._scheduler.is_closed:
            self._timer = self._scheduler.loop.call_later(delay, self._run)

    def _run(self) -> None:
        scheduler, replica = self._scheduler, self._replica
        self._timer, now = None, scheduler.loop.time()
        copies = [(replica.instances[name], replica.journals[name]) for name in self._definitions]
        changed = sum(journal.has_changed for _, journal in copies)
        is_pending = any(it.submitted != it.completed or it.watches for it, _ in copies)
        for instance, journal in copies:
            if (run := instance.running) is not None:
                run.observe(now)
            elif instance.submitted == instance.completed and instance.watches:
                self._expire_watches(instance, now)
            if journal.has_changed:
                scheduler.store.machine.note_change(control_name(instance.name), now)
                if now >= journal.trial_at and not scheduler.is_stopping:
                    self._try_saving(instance, journal, changed)
            if instance.problem:
                self._catch_up.start(instance.name)
            replica.wants_snapshot |= instance.is_reformatted
            instance.is_reformatted = False
        scheduler.respond_early()
        if replica.has_grown and not scheduler.is_stopping:
            scheduler.take_snapshot()
        self._trim_results()
        self._retained = None
        self._health.report()
        self._publish()
        if self._raft.role is Role.LEADER and scheduler.machine.takes_part:
            self._lead()
        if (self._catch_up.expire() or is_pending or changed) and self._timer is None:
            self._schedule(DELAY)

    def _retained_commands(self) -> frozenset[CommandId]:
        if self._retained is None:
            self._retained = frozenset(self._replica.sessions.retained())
        return self._retained

    def _expire_watches(self, instance: Instance, now: float) -> None:
        """A server that may be missing commands keeps no caller waiting."""
        scheduler = self._scheduler
        is_cut_off = self._raft.leader is None or scheduler.store.machine.problem
        limit = inf if is_cut_off or self._health.divergence(instance.name) else now
        scheduler.schedule(instance, lambda: scheduler.release(instance.watches.expired(limit)))

    def _try_saving(self, instance: Instance, journal: Journal, share: int) -> None:
        """Encode the state, which reveals an unsupported value and shortens the journal."""
        clock, index = self._scheduler.loop.time, self._replica.index
        retained = self._retained_commands()

        def save() -> tuple[Saved | None, float]:
            began = clock()
            return instance.save(retained), clock() - began

        def finish(outcome: tuple[Saved | None, float]) -> None:
            saved, cost = outcome
            journal.trial_at = clock() + max(TRIAL_INTERVAL, TRIAL_COST_FACTOR * share * cost)
            if saved is not None:
                journal.rebase(saved, index)

        journal.has_changed, journal.trial_at = False, inf
        self._scheduler.ask(instance, save, finish)

    def _trim_results(self) -> None:
        """Share `RESPONSE_BYTES` among the objects. The first replies are already queued."""
        sizes = {each: each.result_bytes for each in self._replica.instances.values()}
        if sum(sizes.values()) <= RESPONSE_BYTES:
            return
        retained, left = self._retained_commands(), RESPONSE_BYTES
        for done, instance in enumerate(sorted(sizes, key=sizes.__getitem__)):
            share = left // (len(sizes) - done)
            left -= min(share, sizes[instance])
            if (run := instance.running) is None or not run.is_slow:
                self._scheduler.schedule(instance, partial(instance.trim_results, retained, share))

    # --- the manifest

    @property
    def is_published(self) -> bool:
        """Whether the store has this server's current manifest."""
        return self._stored() == self._current_manifest()

    def _stored(self) -> bytes | None:
        entry = self._replica.store.get(MANIFESTS + self._raft.id)
        return None if entry is None else entry.value

    def _current_manifest(self) -> bytes:
        lasting = self._health.lasting_blockage
        own = {name: lasting(name) or it.published for name, it in self._definitions.items()}
        if self._manifest != own:
            self._manifest, self._encoded = own, encode_manifest(own)
        return self._encoded

    def _publish(self) -> None:
        scheduler, raft = self._scheduler, self._raft
        self._is_deploying = not self.is_published
        may_write = raft.leader is not None and raft.id in raft.configuration.members
        if self._is_deploying and may_write and not (self._is_publishing or scheduler.is_stopping):
            self._is_publishing = True
            scheduler.spawn(self._write(self._encoded))

    async def _write(self, manifest: bytes) -> None:
        scheduler = self._scheduler
        with suppress(ShoalError):  # the next pass retries
            await scheduler.client.write(encode_command(Put(MANIFESTS + self._raft.id, manifest)))
            applied = await scheduler.until(lambda: self._stored() == manifest, 10 * DELAY)
            if not (applied or self._has_warned):
                self._has_warned = True
                text = "%s: cannot publish its replicated classes (%d bytes); is the store full?"
                LOGGER.warning(text, scheduler.machine.name, len(manifest))
        self._is_publishing = False
        self.notice(has_work=True)

    # --- on the leader

    def _lead(self) -> None:
        scheduler, replica, raft = self._scheduler, self._replica, self._raft
        for server in keys_under(replica.store, MANIFESTS):
            if server not in raft.configuration.members:
                scheduler.propose(encode_command(Delete(MANIFESTS + server)))
        for name in self._definitions:
            if name in replica.in_use and not (
                scheduler.is_stopping or self._health.blockage(name)
            ):
                self._admission.update_format(name)
        # A leader's snapshot would spread its copy, until the wrong one has the majority.
        diverged = set[str]().union(*replica.control.diverged.values())
        if raft.id in diverged and any(
            raft.configuration.is_electable(peer.id)
            and peer.id not in diverged
            and peer.silent_for < raft.config.election_timeout
            for peer in raft.status().peers
        ):
            scheduler.hand_over()
