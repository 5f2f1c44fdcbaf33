"""`execute(forward=True)` at a follower."""

from random import Random

import pytest
from attrs import evolve

from raft import AddLearner, Config, Drop, NotLeader, ProposalDropped, SnapshotInstalled
from raft.messages import Heartbeat
from raft.outputs import Halted
from raft.sessions import (
    OUTSTANDING_MAX,
    Close,
    Command,
    Register,
    RequestMalformed,
    SerialStale,
    SessionClosed,
    SessionExpired,
    encode_request,
)
from raft.statemachine import FailureCode, InlineStateMachine, RequestFailed, pump
from tests.raft.statemachine.support import Lagging, Ledger, Service

SHORT_LOG = Config(trailing_entries=0, trailing_size_max=0)
REGISTER = encode_request(Register())


class Followers(Service):
    """`n1` leads, and a client has registered through `n2`."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.run(0.5)
        self.session = self.execute(REGISTER).result.session

    def send_to(self, data, name="n2"):
        return self.call(name, "execute", data, forward=True)

    def execute(self, data, name="n2"):
        return self.outcome(name, self.send_to(data, name))

    def command(self, serial=1, acknowledged=1, payload=b"a"):
        return encode_request(Command(self.session, serial, acknowledged, payload))

    def close(self):
        return encode_request(Close(self.session))

    def redirects(self, name="n2"):
        try:
            self.send_to(REGISTER, name)
        except NotLeader as error:
            return error.leader
        return False


def test_a_follower_forwards_only_if_asked_and_allowed():
    with pytest.raises(NotLeader):
        Followers().call("n2", "execute", REGISTER)
    (service := Service(forwarding=False)).run(0.5)
    with pytest.raises(NotLeader):
        service.call("n2", "execute", REGISTER, forward=True)


def test_a_command_that_arrives_everywhere_twice_is_executed_once():
    service = Followers()
    service.conditions(duplication=1.0)

    sent = [(name, service.send_to(service.command(), name)) for name in 2 * service.names]

    assert {service.outcome(*each).result for each in sent} == {b"1"}


def test_simultaneous_registrations_get_their_own_sessions():
    service = Followers()

    sent = [(name, service.send_to(REGISTER, name)) for name in 2 * service.names]

    assert len({service.outcome(*each).result.session for each in sent}) == 6


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_a_follower_gives_the_replies_of_a_leader(name):
    service = Followers(config=Config(payload_size_max=1000))
    session = service.session

    assert type(service.execute(b"", name).result) is RequestMalformed
    assert service.execute(service.command(2, 2), name).result == b"1"
    assert service.execute(service.command(), name).result == SerialStale(session, 1)
    assert service.execute(service.close(), name).result == SessionClosed(session)
    assert type(service.execute(service.command(3), name).result) is SessionExpired
    with pytest.raises(ProposalDropped, match=Drop.TOO_LARGE.value):
        service.send_to(bytes(1000), name)


def test_a_serial_number_beyond_the_window_may_still_be_executed():
    service = Followers()

    assert service.execute(service.command(OUTSTANDING_MAX + 1)).indeterminate


@pytest.mark.parametrize("meanwhile", ["nothing", "expired", "acknowledged"])
def test_a_command_that_a_snapshot_skipped_is_never_denied(meanwhile):
    service = Followers(config=SHORT_LOG, snapshot_entries=2)
    service.cut("n1", "n2")
    request = service.send_to(service.command())
    service.run(0.1)
    others = {"expired": service.close(), "acknowledged": service.command(2, 2, b"b")}
    for data in [others.get(meanwhile, REGISTER)] + 8 * [REGISTER]:
        service.execute(data, "n1")
    service.heal()

    outcome = service.outcome("n2", request)

    assert outcome.result == b"1" if meanwhile == "nothing" else outcome.indeterminate
    assert service.events(SnapshotInstalled, at="n2")
    assert service.ledger("n2").count(b"a") == 1


def test_a_request_survives_a_lost_message_and_a_lost_leader():
    service = Followers()
    service.cut("n2", "n1")
    request = service.send_to(service.command())
    service.run(0.3)
    service.heal()
    assert service.outcome("n2", request).result == b"1"

    service.crash("n1")
    sent = [(name, service.send_to(service.command(2), name)) for name in ("n2", "n3")]
    assert {service.outcome(*each).result for each in sent} == {b"2"}


def test_a_pending_request_counts_as_load_and_times_out():
    service = Followers(request_timeout=0.8)
    service.cut("n1", "n2")
    request = service.send_to(service.command())
    service.run(0.5)

    assert service.server("n2").command_delay() > 0.3
    assert not service.server("n2")._is_idle()
    outcome = service.outcome("n2", request, timeout=0.4)
    assert (outcome.code, outcome.indeterminate) == (FailureCode.TIMEOUT, True)
    assert service.server("n2")._is_idle()


def test_a_stop_denies_only_the_requests_that_wait_for_admission():
    service = Followers()
    service.server("n2")._admission.count_max = 1
    for serial in 1, 2:
        service.send_to(service.command(serial))

    outcomes = service.server("n2").abandon("stopped", service.clock("n2"))

    assert [each.indeterminate for each in outcomes] == [True, False]


def test_a_cancellation_drops_an_entry_that_waits_in_the_outbox():
    service = Followers()
    service.partition(["n2"], ["n1", "n3"])
    request = service.send_to(service.command())
    assert not service.call("n2", "cancel", request)
    service.run(2.1)
    assert not service.events(RequestFailed)

    assert not service.call("n2", "cancel", request)
    service.heal()
    service.run(1)

    assert service.outcome("n2", request).indeterminate
    assert not service.ledger("n1")


def test_an_urgent_command_passes_the_queue(monkeypatch):
    monkeypatch.setattr(Ledger, "urgent_prefixes", (b"!",), raising=False)
    service = Followers()
    service.server("n2")._admission.count_max = 1

    for serial, payload in enumerate((b"a", b"b", b"!"), 1):
        service.send_to(service.command(serial, 1, payload))
    service.run(0.1)

    assert service.ledger("n2")[2] == b"b"


def test_a_quiescent_follower_forwards():
    service = Followers(config=Config(quiescence=True))
    assert service.call("n1", "quiesce")
    service.run(10)

    assert service.execute(service.command()).result == b"1"


def test_a_witness_redirects():
    assert Followers(witnesses=["n3"]).redirects("n3") == "n1"


def test_a_follower_redirects_until_its_origin_is_committed():
    server = InlineStateMachine(Ledger(), "n2", rng=Random(1), now=0.0, initial=["n1", "n2", "n3"])
    pump(server, 0.0, print, None)
    heartbeat = Heartbeat("n2", "n1", 5, 0, 0, 0)
    heartbeat.cluster_id = server.raft.cluster_id
    server.receive(heartbeat, 0.0)
    assert "n2" in server.raft.configuration.members

    with pytest.raises(NotLeader) as caught:
        server.execute(REGISTER, 0.0, forward=True)
    assert caught.value.leader == "n1"


def test_a_follower_redirects_while_its_application_is_far_behind():
    service = Followers(Lagging)
    service.server("n2").is_stalled = True
    assert not service.redirects()
    service.run(3)
    assert service.redirects() == "n1"

    service.server("n2").is_stalled = False
    service.run(1)
    assert not service.redirects()


@pytest.mark.slow
@pytest.mark.parametrize("compacts", [False, True])
def test_a_follower_redirects_while_its_log_is_far_behind(compacts):
    config = evolve(
        SHORT_LOG if compacts else Config(), append_size_max=1000, snapshot_chunk_size=1000
    )
    service = Followers(config=config, snapshot_entries=2 if compacts else 1000)
    service.crash("n2")
    for _ in range(80):
        service.call("n1", "submit", bytes(900))
    service.run(3)
    service.throttle("n2", 15_000)
    service.restart("n2")
    service.run(2.5)
    assert service.redirects() == "n1"

    service.throttle("n2", None)
    service.run(3)
    assert not service.redirects()


def test_a_learner_redirects_while_its_leader_is_silent():
    service = Followers()
    service.change(AddLearner(service.add("n4")))
    service.run(1)
    assert service.execute(service.command(), "n4").result == b"1"

    service.cut("n1", "n4")
    service.run(2.1)
    assert service.redirects("n4") == "n1"


def test_a_halt_fails_the_pending_requests_and_redirects_the_next():
    service = Followers()
    request = service.send_to(service.command())
    status = evolve(service.server("n2").applier.status(), halted=Halted(9, "an unknown entry"))

    service.call("n2", "update", status)

    outcome = service.outcome("n2", request)
    assert (outcome.code, outcome.indeterminate) == (FailureCode.HALTED, True)
    assert service.redirects() == "n1"


def test_a_removed_server_redirects_although_it_may_return():
    service = Followers(config=Config(reuse_ids=True))
    service.request("n1", "remove_server", "n2")

    assert service.redirects() is not False
