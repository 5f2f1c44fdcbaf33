"""The script that copies shared code between the packages."""

from tests.copy_shared import SHARED, copy_shared


def write(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path


def test_only_the_shared_section_is_copied(tmp_path):
    begin, end = SHARED["network.py"]
    source = write(tmp_path / "raft/network.py", f"a{begin}\nnew{end}\nb")
    target = write(tmp_path / "memberlist/network.py", f"c{begin}\nold{end}\nd")
    write(tmp_path / "kvstore/network.py", "unrelated")

    assert copy_shared(source, tmp_path) == [target]
    assert target.read_text() == f"c{begin}\nnew{end}\nd"


def test_a_shared_file_is_copied_whole(tmp_path):
    source = write(tmp_path / "raft/tracer.py", "new")
    target = write(tmp_path / "memberlist/tracer.py", "old")

    assert copy_shared(source, tmp_path) == [target]
    assert target.read_text() == "new"
