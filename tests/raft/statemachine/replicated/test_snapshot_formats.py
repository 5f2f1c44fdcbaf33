"""An application learns which version's format a snapshot has."""

import pytest

from raft.statemachine import Applier
from raft.statemachine.replicated.control import ACTIVATE, control_entry


class Whole:
    supported_versions = 1, 2
    restored = None

    def apply(self, index, command, version):
        pass

    def snapshot(self, version=None):
        return f"format {version}".encode()

    def restore(self, data, version):
        self.restored = data, version


class Chunked(Whole):
    def snapshot_chunks(self, *, version):
        yield self.snapshot(version)

    def restore_chunks(self, chunks, *, version):
        self.restore(b"".join(chunks), version)


@pytest.mark.parametrize("cls", [Whole, Chunked])
def test_a_snapshot_has_the_format_of_the_version_in_force(cls):
    writer, reader = Applier(cls()), Applier(cls())
    reader.restore(writer.snapshot())
    assert reader.application.restored == (b"format 1", 1)

    writer.apply(1, control_entry(ACTIVATE, "application", 2))
    reader.restore(writer.snapshot())

    assert reader.application.restored == (b"format 2", 2)
    assert reader.snapshot().endswith(b"format 2")


def test_an_application_without_versions_is_given_none():
    class Plain(Whole):
        supported_versions = None

    assert Applier(Plain()).snapshot().endswith(b"format None")
