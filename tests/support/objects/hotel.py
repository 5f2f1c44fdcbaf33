"""Releases of one class, drawn from a catalogue of edits, and a model of what each one does."""

import linecache
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import cache
from zlib import crc32

TEMPLATE = """
from dataclasses import dataclass, field
from enum import Enum
import shoal

RATE = {self.rate}
Room = Enum("Room", {{room: room for room in {self.rooms}}})

def price(nights):
    return RATE * nights

@dataclass
class Guest:
    name: str
    {vip}

@dataclass
class Booking:
    guest: Guest
    room: Room
    price: int
    {note}

@dataclass
class Hotel:
    version = {self.version}
    snapshot_version = {self.format}
    bookings: dict[str, Booking] = field(default_factory=dict)
    total{self.format}: int = 0
    {visits}

    @staticmethod
    def migrate_snapshot(version, state):
        total = state[f"total{{version}}"]
        for _ in range(version, {self.format}):
            total = 2 * total + len(state["bookings"])
        return {{"total{self.format}": total}}

    @shoal.writes
    def book(self, key: str, guest: Guest, room: Room{nights}) -> int:
        self.bookings[key] = Booking(guest, room, price({count}) + {self.fee})
        self.total{self.format} += self.bookings[key].price
        return self.total{self.format}

    @shoal.writes
    def {self.cancel}(self, key: str) -> int:
        self.bookings.pop(key, None)
        self.total{self.format} += {penalty}
        return self.total{self.format}

    @shoal.reads
    def total(self) -> int:
        return self.total{self.format}
"""

ANNOTATE = """
    @shoal.writes
    def annotate(self, key: str, text: str) -> int:
        if key in self.bookings:
            self.bookings[key].note = text
        return len(self.bookings)
"""


@dataclass(frozen=True)
class Release:
    version: int = 1
    format: int = 1
    fee: int = 0
    rate: int = 100
    guards: tuple[int, ...] = ()  # the versions from which cancelling costs one more
    cancel: str = "cancel"
    rooms: tuple[str, ...] = ("single",)
    has_nights: bool = False
    has_vip: bool = False
    has_visits: bool = False
    note: str | None = None  # the default of the field, if there is one

    @property
    def source(self):
        text = TEMPLATE.format(
            self=self,
            vip="vip: bool = False" * self.has_vip,
            note=f"note: str = {self.note!r}" * (self.note is not None),
            visits="visits: list[str] = field(default_factory=list)" * self.has_visits,
            nights=", nights: int = 1" * self.has_nights,
            count="nights" if self.has_nights else "1",
            penalty=" + ".join(
                ["5", *(f"(shoal.command_version() >= {it})" for it in self.guards)]
            ),
        )
        return text + ANNOTATE * (self.note is not None)

    def draw_call(self, rng):
        """Return the name and the plain arguments of a call that this release has."""
        key = rng.choice("abcd")
        method = rng.choice(["book", "book", self.cancel, *["annotate"] * (self.note is not None)])
        is_rare = rng.random() < 0.1  # so that some reverts find the new things unused
        if method != "book":
            text = {"text": "late" if is_rare else self.note} if method == "annotate" else {}
            return method, {"key": key, **text}
        guest = {"name": "ann"} | ({"vip": is_rare} if self.has_vip else {})
        nights = {"nights": 2} if self.has_nights and rng.random() < 0.5 else {}
        room = self.rooms[-1 if is_rare else 0]
        return method, {"key": key, "guest": guest, "room": room, **nights}


#: Each edit returns the next release.
EDITS = {
    "command": lambda it: replace(it, fee=it.fee + 1),
    "rename": lambda it: replace(it, cancel="void" if it.cancel == "cancel" else "cancel"),
    "helper": lambda it: replace(it, version=it.version + 1, rate=it.rate + 10),
    "guard": lambda it: replace(it, version=it.version + 1, guards=(*it.guards, it.version + 1)),
    "argument": lambda it: replace(it, has_nights=True),
    "attribute": lambda it: replace(it, has_visits=True),
    "argument field": lambda it: replace(it, has_vip=True),
    "field": lambda it: replace(it, note=it.note or ""),
    "default": lambda it: replace(it, note=(it.note or "") + "x"),
    "enum": lambda it: replace(it, rooms=(*it.rooms, f"suite{len(it.rooms)}")),
    "migration": lambda it: replace(it, format=it.format + 1),
}


@cache
def load(release):
    """Return the release's class, with a source that fingerprints can read."""
    source, names = release.source, {"__name__": __name__}
    path = f"<hotel {crc32(source.encode()):x}>.py"
    linecache.cache[path] = len(source), None, source.splitlines(keepends=True), path
    exec(compile(source, path, "exec"), names)
    return names["Hotel"]


class Impossible(Exception):
    """The release has no such call, or cannot hold the state."""


@dataclass
class Model:
    """A hotel in one process, written without the class."""

    release: Release
    active: int
    total: int
    bookings: dict

    def call(self, method, arguments):
        release, key = self.release, arguments["key"]
        if method == "book":
            self.bookings[key] = self._booking(**arguments)
            self.total += self.bookings[key]["price"]
        elif method == release.cancel:
            self.bookings.pop(key, None)
            self.total += 5 + sum(self.active >= each for each in release.guards)
        elif method == "annotate" and release.note is not None:
            self.bookings.get(key, {})["note"] = arguments["text"]
            return len(self.bookings)
        else:
            raise Impossible
        return self.total

    def _booking(self, key, guest, room, nights=None):
        release, is_vip = self.release, guest.get("vip", False)
        if room not in release.rooms or is_vip > release.has_vip:
            raise Impossible
        if nights and not release.has_nights:
            raise Impossible
        return {
            "guest": {"name": guest["name"]} | ({"vip": is_vip} if release.has_vip else {}),
            "room": room,
            "price": release.rate * (nights or 1) + release.fee,
        } | ({} if release.note is None else {"note": release.note})

    def switched(self, new):
        """Return the model after a change of release."""
        old, model = self.release, deepcopy(self)
        if new.version < self.active or new.format < old.format:
            raise Impossible
        for booking in model.bookings.values():
            if new.note is None and booking.pop("note", old.note) != old.note:
                raise Impossible
            if not new.has_vip and booking["guest"].pop("vip", False):
                raise Impossible
            if booking["room"] not in new.rooms:
                raise Impossible
            if new.note is not None:
                booking.setdefault("note", new.note)
            if new.has_vip:
                booking["guest"].setdefault("vip", False)
        for _ in range(old.format, new.format):
            model.total = 2 * model.total + len(model.bookings)
        model.release = new
        return model

    @property
    def state(self):
        state = {"bookings": self.bookings, f"total{self.release.format}": self.total}
        return state | ({"visits": []} if self.release.has_visits else {})


class Reference:
    """Every single-process history that explains the results so far.

    While `target` is set, a history may switch to that release once, and then activate its version.
    """

    def __init__(self, release):
        self.models, self.target = [Model(release, release.version, 0, {})], None

    def _expand(self):
        models = list(self.models)
        for model in self.models:
            if self.target not in (None, model.release):
                with suppress(Impossible):
                    models.append(model.switched(self.target))
        models += [replace(deepcopy(it), active=it.release.version) for it in models]
        self.models = [it for at, it in enumerate(models) if it not in models[:at]]

    def observe(self, method, arguments, result):
        self._expand()
        before, self.models = self.models, []
        for model in deepcopy(before):
            with suppress(Impossible):
                if model.call(method, arguments) == result:
                    self.models.append(model)
        assert self.models, f"{method}({arguments}) returned {result}, after one of {before}"

    def settle(self, release):
        """Keep the histories that have reached `release`, with its version active."""
        self._expand()
        before, self.target = self.models, None
        self.models = [it for it in before if (it.release, it.active) == (release, release.version)]
        assert self.models, f"the servers run {release}, which cannot follow {before}"

    def must_refuse(self, release):
        """Return whether some history cannot switch to `release`."""
        try:
            for model in self.models:
                model.switched(release)
        except Impossible:
            return True
        return False
