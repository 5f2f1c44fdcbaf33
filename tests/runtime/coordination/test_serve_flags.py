"""`shoal serve` passes its flags for TLS, tags and the election timeout to the node."""

import pytest

from shoal.runtime.command import serve

pytestmark = pytest.mark.real_time


def test_the_flags_reach_the_node(monkeypatch):
    def node(_name, **options):
        raise LookupError(options)

    monkeypatch.setattr(serve, "Node", node)
    flags = "--tag role=db --tag rule=a=b --election-timeout 2.5"
    tls = "--tls-ca-file ca --tls-cert-file cert --tls-key-file key"
    with pytest.raises(LookupError) as call:
        serve.main(f"--directory data {flags} {tls}".split(), "shoal serve")

    (options,) = call.value.args
    assert options["tags"] == {"role": "db", "rule": "a=b"}
    assert options["tls"] == ("ca", "cert", "key")
    assert options["consensus"].election_timeout == 2.5


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--tag role", "NAME=VALUE"),
        ("--election-timeout 1000", "0.05 to 60 seconds"),
        ("--tls-ca-file ca", "must be given together"),
        ("--tls-ca-file ca --tls-cert-file cert --tls-key-file key", "can't use ca, cert, key"),
    ],
)
def test_an_invalid_flag_is_named(flags, message, tmp_path, capsys):
    with pytest.raises(SystemExit):
        serve.main(["--directory", str(tmp_path), *flags.split()], "shoal serve")

    assert message in capsys.readouterr().err
