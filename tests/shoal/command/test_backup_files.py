"""`shoal store backup` never loses the last backup of another cluster."""

import os
import stat
from pathlib import Path

import pytest

from raft.statemachine.replicated.backups import BackupHeader, write_backup

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def backup(cluster, index=7, lineage=()):
    return b"".join(write_backup(BackupHeader(1, index, cluster, lineage=lineage), [b"state"]))


@pytest.fixture
def save(command, tmp_path, monkeypatch):
    """Let a server send this backup, which the command saves as `backup`."""

    def save(data, code=0):
        async def download(_servers, _address, _path, file):
            file.write(data)

        monkeypatch.setattr("shoal.command.store.https_backup._download", download)
        return command("store", "backup", "backup", "--at", "http://127.0.0.1:1", code=code)

    monkeypatch.chdir(tmp_path)
    return save


def files():
    return {file.name: file.read_bytes() for file in Path().iterdir()}


def test_each_of_two_emptied_clusters_keeps_the_earlier_files(save):
    for cluster in "good", "empty", "empty", "again":
        save(backup(cluster))

    assert files() == {
        "backup": backup("again"),
        "backup.empty": backup("empty"),
        "backup.good": backup("good"),
    }
    assert os.name == "nt" or stat.S_IMODE(Path("backup.good").stat().st_mode) == 0o600


def test_a_restored_cluster_replaces_the_backup_of_its_predecessor(save):
    save(backup("old"))

    save(restored := backup("new", lineage=(("new", 2), ("old", 1))))

    assert files() == {"backup": restored}


def test_two_clusters_that_share_a_file_keep_only_their_latest_backups(save):
    for index in range(3):
        save(backup("a", index))
        save(backup("b", index))

    assert files() == {
        "backup": backup("b", 2),
        "backup.a": backup("a", 2),
        "backup.b": backup("b", 1),
    }


@pytest.mark.parametrize(
    ("current", "kept"),
    [
        (backup("a"), backup("a", 8)),
        (backup("a"), backup("b")),
        (backup("a"), b"notes"),
        (backup("a", 8)[:-1], backup("a")),
    ],
    ids=["later", "unrelated", "no-backup", "intact"],
)
def test_a_file_with_the_name_for_the_kept_backup_stays(current, kept, save):
    Path("backup").write_bytes(current)
    Path("backup.a").write_bytes(kept)

    assert "backup.a.2\n" in save(backup("empty"))

    assert files() == {"backup": backup("empty"), "backup.a": kept, "backup.a.2": current}


@pytest.mark.parametrize("target", ["backup.good", "backup"])
def test_a_failure_to_save_either_file_leaves_the_old_backup_in_place(target, save, monkeypatch):
    def fail(path, to):
        if to.name == target:
            raise OSError("the disk is full")
        return replace(path, to)

    save(backup("good"))
    replace = Path.replace
    monkeypatch.setattr(Path, "replace", fail)

    assert "the disk is full" in save(backup("empty"), code=1)

    assert files()["backup"] == backup("good")
    assert set(files().values()) == {backup("good")}


def test_a_clusters_id_cannot_name_another_directory(save):
    save(backup("../a"))
    save(backup("b"))

    assert files().keys() == {"backup", "backup...%2Fa"}
