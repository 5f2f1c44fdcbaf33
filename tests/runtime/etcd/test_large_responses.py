"""A write whose response is too large to cache for retries."""

import pytest

from raft.sessions import RETAINED_BYTES_MAX, ClientSession, Register
from raft.sessions import encode_request as encode_session_request
from raft.statemachine.replicated.state import request_entry
from shoal.runtime.node.wire.responses import Oversized
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state.replica import EtcdReplica
from shoal.runtime.servers.etcd.state.requests import encode_request


@pytest.mark.slow
def test_a_response_above_the_cache_limit_is_returned_and_not_applied_again():
    replica, value = EtcdReplica(), bytes(1 << 20)

    def apply(request):
        return replica.apply(replica.index + 1, request_entry(request, 0))

    def command(method, message):
        return session.command(encode_request(method, "", message.SerializeToString()))[1]

    session = ClientSession(apply(encode_session_request(Register())).session)
    apply(command("Put", pb.PutRequest(key=b"large", value=value)))
    reads = [pb.RequestOp(request_range=pb.RangeRequest(key=b"large"))] * 65
    write = pb.RequestOp(request_put=pb.PutRequest(key=b"small"))
    request = command("Txn", pb.TxnRequest(success=[write, *reads]))

    assert len(apply(request).result) > RETAINED_BYTES_MAX
    assert type(apply(request)) is Oversized
    assert replica.state.etcd.revision == 3
