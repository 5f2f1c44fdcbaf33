"""A field of the wrong type gives an error result in a log entry, and raises in a direct call."""

from __future__ import annotations

import re
from types import NoneType
from typing import Any, Final, Literal, get_args, get_origin, get_type_hints

import attrs
import pytest
from hypothesis import given

from kvstore.acl.rules import Policy, Role, Token
from kvstore.applying.mistakes import check_types
from kvstore.codec.codec import decode_result, encode_command, encode_result, read_command
from kvstore.commands import (
    KEEP,
    Check,
    Command,
    Compact,
    Configure,
    Count,
    Create,
    Delete,
    DeleteRange,
    DropPolicy,
    DropQuota,
    DropRole,
    DropToken,
    Get,
    Invalidate,
    Keys,
    Lock,
    Noop,
    Operation,
    Put,
    Range,
    SessionClose,
    SessionOpen,
    SessionRenew,
    SetPolicy,
    SetQuota,
    SetRole,
    SetToken,
    Tick,
    Touch,
    Txn,
    Unknown,
    Unlock,
    unchecked_delete_range,
)
from kvstore.config import Config
from kvstore.durations import Milliseconds, seconds
from kvstore.refusals import Malformed, Refusal, TxnFailed
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store
from tests.kvstore.driving import contents, made, refused
from tests.kvstore.messages import any_command

#: Of each command with fields one that is well-formed; `seed()` is where all of them are done.
COMMANDS: Final[tuple[Command, ...]] = (
    Put("a/1", b"new"),
    Create("a/new", b"new"),
    Create("a/", b"new", sequence="counter"),
    Delete("a/1"),
    DeleteRange("a/"),
    DeleteRange(start="a", end="b"),
    Touch(("a/1",)),
    Lock("a/1", "s"),
    Unlock("b/1", "s"),
    Get("a/1"),
    Range("a/"),
    Range(start="a", end="b"),
    Count("a/"),
    Keys("a/"),
    Txn((Check("a/1"),), (Put("a/1", b"new"),), (Put("a/1", b"new"),)),
    SessionOpen("t", seconds(10)),
    SessionRenew(("s",)),
    SessionClose("s"),
    Invalidate(("node:1",)),
    Tick(),
    Compact(2),
    SetQuota("a/", 10, 10_000),
    DropQuota("b/"),
    SetPolicy(Policy("new")),
    DropPolicy("p"),
    SetRole(Role("new")),
    DropRole("r"),
    SetToken(Token("new")),
    DropToken("t"),
    Configure(Config(operations_max=7)),
)
OPERATIONS: Final = tuple(one for one in COMMANDS if isinstance(one, get_args(Operation)))
CHECKS: Final = (
    Check("a/1"),
    Check(prefix="a/"),
    Check(start="a", end="b"),
    Check("a/1", "value", "=", b"old"),
    Check("a/1", "version", "=", 1),
    Check("a/1", "owner", "=", "s"),
)

#: One value of each type that a field might be given, and texts that name nothing.
VALUES: Final[tuple[Any, ...]] = (
    None,
    True,
    7,
    1.5,
    float("nan"),
    float("inf"),
    "text",
    "\ud800",
    b"bytes",
    bytearray(b"bytes"),
    (7,),
    (None,),
    ("a", b"b"),
    ["a"],
    {"a": "b"},
    {"a"},
    KEEP,
    object(),
    Config,
    Put("a/1"),
)


def seed() -> Store:
    """Return a store in which every command of `COMMANDS` would do something."""
    return made(
        SessionOpen("s", seconds(10), bindings=("node:1",)),
        Put("a/1", b"old", owner="s", ttl=seconds(60)),
        Put("a/2", b"old"),
        Lock("b/1", "s"),
        SetQuota("b/", 10, 10_000),
        SetPolicy(Policy("p")),
        SetRole(Role("r")),
        SetToken(Token("t")),
    )


def takes(hint: Any, value: Any) -> bool:
    """Return whether a value is one that a field of this type may have."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Literal:
        return type(value) is str and value in arguments
    if origin is tuple:
        kinds = arguments[:1] * len(value) if type(value) is tuple else ()
        return type(value) is tuple and all(map(takes, kinds, value))
    if arguments:
        return any(takes(one, value) for one in arguments)
    if hint is str:
        return type(value) is str and value != "\ud800"
    return type(value) is (NoneType if hint is None else hint)


def takes_text(hint: Any) -> bool:
    """Return whether a field of this type may have texts, if perhaps not every one."""
    parts = () if get_origin(hint) is tuple else (hint, *get_args(hint))
    return any(part is str or get_origin(part) is Literal for part in parts)


def wrong_of(command: Any, *, texts: bool = True) -> list[Any]:
    """Return a command with each field in turn of every type that it must not have.

    Args:
        command: The command.
        texts: Whether to have texts that are none of the words, or no text at all, as well.
    """
    hints = get_type_hints(type(command))
    return [
        attrs.evolve(command, **{field.name: value})
        for field in attrs.fields(type(command))
        for value in VALUES
        if not takes(hints[field.name], value)
        and field.name != "opens"  # raises
        and not (field.name in ("ttl", "lock_delay") and isinstance(value, int | float))  # raises
        and (texts or type(value) is not str or not takes_text(hints[field.name]))
    ]


def short(command: Any) -> str:
    return type(command).__name__


@pytest.mark.parametrize("command", COMMANDS, ids=short)
def test_the_command_is_well_formed_to_begin_with(command: Command) -> None:
    assert seed().apply(command).ok


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS, ids=short)
def test_a_field_of_a_wrong_type_is_refused_and_changes_nothing(command: Command) -> None:
    store = seed()

    for wrong in wrong_of(command):
        refusal = refused(store, wrong, Refusal)
        if isinstance(refusal, TxnFailed):
            (error, *_) = refusal.errors
            refusal = error.refusal
        assert refusal.code in {"malformed", "unsupported"}, wrong


@pytest.mark.slow
@pytest.mark.parametrize("command", OPERATIONS, ids=short)
def test_a_malformed_command_is_also_refused_in_a_transaction(command: Operation) -> None:
    store = seed()

    for wrong in wrong_of(command):
        refusal = refused(store, Txn((), (Put("a/2", b"new"), wrong)), TxnFailed)
        assert refusal.errors[0].path[:2] == ("then", 1)


@pytest.mark.slow
@pytest.mark.parametrize("check", CHECKS, ids=short)
def test_a_check_of_a_wrong_type_is_rejected_with_its_position(check: Check) -> None:
    store = seed()

    for wrong in wrong_of(check):
        (error,) = refused(store, Txn((wrong,)), TxnFailed).errors
        assert (error.path, type(error.refusal)) == (("when", 0), Malformed), wrong


@pytest.mark.slow
@pytest.mark.parametrize("age", [None, Milliseconds(1000)])
@pytest.mark.parametrize("command", COMMANDS, ids=short)
def test_a_program_that_applies_a_malformed_command_gets_an_exception(
    command: Command, age: Milliseconds | None
) -> None:
    store = seed()
    level = 5 if type(command) is SetToken else 1  # A lower level does not support its `ttl`.
    made(Configure(Config(history_age=age, feature_level=level)), store=store, now=10_000)
    with store.view() as view:
        before = view.header, list(view.batches())

    for wrong in wrong_of(command, texts=False):
        # The message names the field, and what it is instead.
        with pytest.raises(
            TypeError, match=rf"^{short(command)}\.\w+ (must be .*, not|contains an item) "
        ):
            store.apply(wrong, now=50_000)
        with pytest.raises(TypeError, match=short(command)):
            store.query(wrong)
    for wrong in wrong_of(command, texts=False) if isinstance(command, get_args(Operation)) else ():
        with pytest.raises(TypeError, match=short(command)):
            store.apply(Txn(then=(Put("a/2", b"new"), Txn(then=(wrong,)))))

    with store.view() as view:
        assert (view.header, list(view.batches())) == before
    store.check_invariants()


@pytest.mark.parametrize(
    ("wrong", "advice"),
    [
        (Put("k", "v"), "Put.value must be bytes, not str: encode the string first"),  # type: ignore[arg-type]
        (Txn(when=[Check("a")]), "must be tuple, not list: convert the list with tuple(...)"),  # type: ignore[arg-type]
        (Touch("key"), "Touch.keys must be tuple, not str: write (text,) for a single string"),  # type: ignore[arg-type]
        (Txn(then=(Noop(),)), "Txn.then contains an item of the wrong type: Noop()"),  # type: ignore[arg-type]
        (SessionOpen(meta=(("a",),)), "meta contains an item of the wrong type: ('a',)"),  # type: ignore[arg-type]
        (Get(None), "Get.key must be str, not None"),  # type: ignore[arg-type]
    ],
    ids=short,
)
def test_a_type_error_includes_the_remedy(wrong: Command, advice: str) -> None:
    with pytest.raises(TypeError, match=re.escape(advice)):
        Store().apply(wrong)


@pytest.mark.slow
@given(any_command())
def test_a_decoded_command_never_raises_a_misuse_error(command: Command) -> None:
    check_types(read_command(encode_command(command))[0])


#: Values of right types at the ends of what can be, and beyond.
ENDS: Final[tuple[Any, ...]] = (
    *(-(10**5000), -1, 0, 1, 2**31, 2**62, 2**63 - 1, 2**63, 2**64 - 1, 2**64, 10**5000),
    *("", "\0", "/", "a", "\U0010ffff", "\ud7ff", "\ue000", "é" * 40_000, "x" * 70_000),
    *(b"", b"x" * 600_000),
    *((), ("",), ("a", "a"), ("a",) * 2000, (("a", "b"),), (("a", "b", "c"),), ((),) * 65),
)


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS, ids=short)
def test_extreme_values_are_applied_or_rejected_and_survive_a_snapshot(
    command: Command,
) -> None:
    hints = get_type_hints(type(command))
    for field in attrs.fields(type(command)):
        store = seed()
        for value in ENDS:
            if takes(hints[field.name], value):
                before = contents(store)
                make = unchecked_delete_range if type(command) is DeleteRange else type(command)
                extreme = make(**{**attrs.asdict(command, recurse=False), field.name: value})
                applied = store.apply(extreme, index=store.applied_index + 1, now=2**40)
                assert applied.ok or contents(store) == before
                assert decode_result(encode_result(applied.result)) == applied.result
        store.check_invariants()
        reader = SnapshotReader(Store.importer, verify=True)
        reader.feed(b"".join(SnapshotWriter(store.view())))
        assert reader.finish().digest() == store.digest()


@pytest.mark.parametrize("value", [value for value in VALUES if type(value) is not str])
def test_the_fields_of_an_unknown_command_must_be_strings(value: Any) -> None:
    for command in (Unknown(value), Unknown("text", value)):
        assert refused(Store(), command, Malformed).field in {"kind", "reason"}
