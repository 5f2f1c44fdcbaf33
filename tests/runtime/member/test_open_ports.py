"""Beyond loopback, a member, a node and `shoal serve` need a key or `plaintext`."""

import pytest

import shoal
from shoal.runtime.command import serve

ANY = {"bind": "0.0.0.0:0", "advertise": "127.0.0.1"}


@pytest.mark.parametrize("kind", [shoal.Member, shoal.Node, shoal.sync.Member, shoal.sync.Node])
@pytest.mark.parametrize("bind", ["0.0.0.0", "[::]:7946", "10.0.0.5"])
def test_a_member_without_a_key_is_refused_before_it_has_a_directory(kind, bind, tmp_path):
    with pytest.raises(ValueError, match="set key= or, on a private network, plaintext=True"):
        kind("a", bind=bind, directory=tmp_path / "data")

    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("kind", [shoal.sync.Member, shoal.sync.Node])
@pytest.mark.parametrize(
    "options", [ANY | {"key": b"k" * 32}, ANY | {"plaintext": True}, {"bind": "localhost:0"}]
)
def test_a_key_or_plaintext_or_loopback_is_enough(kind, options):
    with kind("a", **options) as member:
        assert [peer.name for peer in member.members] == ["a"]


def test_the_command_names_its_flags(tmp_path, capsys, monkeypatch):
    async def stop_at_once(*_):
        return 0

    monkeypatch.delenv("SHOAL_KEY", raising=False)
    monkeypatch.setattr(serve, "serve", stop_at_once)
    monkeypatch.setattr(serve, "collect_less_often", lambda: None)
    monkeypatch.setattr(serve, "return_large_blocks", lambda: None)
    flags = ["--directory", str(tmp_path), "--bind", "0.0.0.0"]

    with pytest.raises(SystemExit, match="2"):
        serve.main(flags, "shoal serve")

    assert "set --key or, on a private network, --plaintext" in capsys.readouterr().err
    assert serve.main([*flags, "--plaintext"], "shoal serve") == 0
