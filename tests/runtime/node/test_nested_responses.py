"""The decoders of responses reject deeply nested values without formatting or returning them."""

import pytest

from shoal.runtime.node.wire.framing import WireError
from shoal.runtime.node.wire.status import STATUS_REQUEST, decode_status
from shoal.runtime.node.wire.watch_messages import decode_watch_response

NESTED = b"\x91" * 1000 + b"\xc0"


@pytest.mark.parametrize("data", [b"\x92\x91\x94\xa1a\x01\xc0" + NESTED + b"\xc0", NESTED, b"\xc0"])
def test_a_malformed_watch_response_is_a_wire_error(data: bytes) -> None:
    with pytest.raises(WireError, match="watch response is malformed"):
        decode_watch_response(data)


@pytest.mark.parametrize("members", [NESTED + b"\x90", b"\x90" + NESTED])
def test_a_status_with_a_nested_server_id_is_invalid(members: bytes) -> None:
    assert decode_status(STATUS_REQUEST + b"\x93\xc0" + members, has_quorum=True) is None
