"""`check_backup` accepts a whole backup, and nothing else."""

import pytest

from raft.statemachine import check_backup
from raft.statemachine.replicated.backups import BackupHeader, write_backup

BACKUP = b"".join(write_backup(BackupHeader(1, 7, "id", ("a",), (b"command",)), [b"state"]))


def test_a_whole_backup_passes():
    assert check_backup(BACKUP) is None


def test_every_truncation_and_every_changed_byte_is_found():
    for at in range(len(BACKUP)):
        for damaged in BACKUP[:at], BACKUP[:at] + bytes([BACKUP[at] ^ 1]) + BACKUP[at + 1 :]:
            with pytest.raises(ValueError, match="damaged"):
                check_backup(damaged)


def test_a_file_name_is_refused():
    with pytest.raises(TypeError, match="backup"):
        check_backup("backup")
