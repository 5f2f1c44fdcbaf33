"""The results of store commands between releases, one of which may not know a result."""

from __future__ import annotations

from kvstore.codec.codec import VERSION, decode_result
from kvstore.codec.levels import GATE
from kvstore.codec.packing import unpack_head
from kvstore.codec.result_forms import FIRST_REFUSAL
from kvstore.commands import Command
from kvstore.errors import DecodeError
from kvstore.refusals import UNREADABLE, Unsupported
from kvstore.results import Result
from shoal.coordination.errors import OutcomeUnknown, StoreRefused
from shoal.runtime.node.state.versions import INITIAL, VERSIONS


def read_result(response: bytes, *, is_write: bool = False) -> Result:
    """Decode a server's response to a store command.

    Raises:
        StoreRefused: The response is an unknown refusal, or an unknown result of a read.
        OutcomeUnknown: The response is an unknown result of a write.
    """
    try:
        return decode_result(response)
    except DecodeError as error:
        why = f"that this release of Shoal cannot read ({error}): upgrade the client"
    if _is_refusal(response):
        raise StoreRefused(f"the store refused the request, for a reason {why}")
    if is_write:
        raise OutcomeUnknown(f"the command may have been applied, with a result {why}")
    raise StoreRefused(f"the store sent a result {why}")


def name_version(command: Command, refusal: Unsupported) -> Unsupported:
    """Name the store version that `command` needs, which the replicated refusal cannot.

    That refusal must equal the one of a release that cannot decode the command.
    """
    if refusal.reason != UNREADABLE or type(command) not in GATE.classes:
        return refusal
    able = (n for n, row in VERSIONS.items() if GATE.refusal(command, row.feature_level) is None)
    if (needed := min(able, default=INITIAL)) == INITIAL:
        return refusal
    return Unsupported(
        type(command).__name__,
        f"store version {needed} is not active: upgrade every server to Shoal"
        f" {VERSIONS[needed].release}, and end any hold with `shoal store versions --release`",
    )


def _is_refusal(response: bytes) -> bool:
    if response[1:2] == b"\x01" and response[2:3] < bytes([FIRST_REFUSAL]):  # the usual success
        return False
    match unpack_head(response[:16], 2):
        case [int(version), int(kind)]:
            return version == VERSION and kind >= FIRST_REFUSAL
    return False
