"""Flags, environment variables and configuration files are compatible with etcd 3.5."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

import pytest

from shoal.runtime.servers.etcd.configuration.flags import (
    ConfigurationError,
    read_settings,
    unknown_variables,
)
from shoal.runtime.servers.etcd.serving import _announced, own_place, second_port
from shoal.runtime.servers.etcd.settings import Settings, make_settings, read_urls

pytestmark = pytest.mark.real_time

# As kubeadm writes it.
KUBEADM = """--advertise-client-urls=https://10.0.0.5:2379 --cert-file=/pki/server.crt
--client-cert-auth=true --data-dir=/var/lib/etcd --experimental-initial-corrupt-check=true
--experimental-watch-progress-notify-interval=5s
--initial-advertise-peer-urls=https://10.0.0.5:2380 --initial-cluster=cp=https://10.0.0.5:2380
--key-file=/pki/server.key --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.5:2379
--listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://10.0.0.5:2380 --name=cp
--peer-cert-file=/pki/peer.crt --peer-client-cert-auth=true --peer-key-file=/pki/peer.key
--peer-trusted-ca-file=/pki/ca.crt --snapshot-count=10000 --trusted-ca-file=/pki/ca.crt"""


def settings(line: str = "", **environment: str) -> Settings:
    return make_settings(read_settings(line.split(), environment))


def test_the_line_of_a_kubeadm_manifest_is_understood() -> None:
    found = settings(KUBEADM)

    assert found.data_dir == Path("/var/lib/etcd")
    assert [url.address for url in found.listen_client_urls] == [
        ("127.0.0.1", 2379),
        ("10.0.0.5", 2379),
    ]
    assert found.peer_address == "10.0.0.5:2380"
    assert (found.peers, found.founders) == ([], 1)
    assert found.client_cert_auth
    assert found.peer_tls == ("/pki/ca.crt", "/pki/peer.crt", "/pki/peer.key")
    assert found.progress_interval == 5


def test_a_server_joins_the_two_other_initial_members() -> None:
    found = settings("-name b -initial-cluster a=http://h1:1,b=http://h2:2,c=http://h3:3")

    assert (found.peers, found.founders) == (["h1:1", "h3:3"], 3)


def test_a_joining_server_does_not_bootstrap() -> None:
    assert settings("--initial-cluster-state existing").founders == 0


def test_a_flag_overrides_a_variable_and_a_file_overrides_both(tmp_path: Path) -> None:
    file = tmp_path / "etcd.yml"
    file.write_text(
        "name: file\nclient-transport-security: {cert-file: a.crt, client-cert-auth: false}\n",
        encoding="utf-8-sig",
    )

    assert settings(ETCD_NAME="variable").name == "variable"
    assert settings("--name=flag", ETCD_NAME="variable").name == "flag"
    from_file = settings(f"--name=flag --config-file {file}", ETCD_NAME="variable")
    assert (from_file.name, from_file.cert_file) == ("file", "a.crt")


# What a file for a real etcd may have: every kind of value, and what changes nothing here.
FILE = """# etcd.conf.yml
name: 'n1'
data-dir:
snapshot-count: 10000
listen-client-urls: http://10.0.0.5:2379
advertise-client-urls: http://10.0.0.5:2379
initial-cluster: "n1=http://10.0.0.5:2380,
  n2=http://10.0.0.6:2380"
discovery:
proxy: 'off'
proxy-failure-wait: 5000
client-transport-security:
  cert-file: server.crt
  key-file: server.key
  auto-tls: false
peer-transport-security:
  client-cert-auth: false
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-retention: "1"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
]
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_configuration_file_is_read_however_it_was_saved(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "etcd.conf.yml"
    file.write_bytes(FILE.replace("\n", "\r\n").encode(encoding))

    found = settings(ETCD_CONFIG_FILE=str(file))

    assert (found.name, found.data_dir, found.founders) == ("n1", Path("n1.etcd"), 2)
    assert (found.cert_file, found.snapshot_count) == ("server.crt", 10000)


def from_file(tmp_path: Path, text: str, line: str = "", **environment: str):
    (tmp_path / "etcd.yml").write_text(text)
    return settings(f"--config-file={tmp_path / 'etcd.yml'} {line}", **environment)


def named(found) -> list[str]:
    return sorted(warning.split()[0] for warning in found.warnings)


def test_keys_that_etcd_skips_are_named_as_written(tmp_path: Path) -> None:
    text = (
        "Name: a\nlog-output: default\nExperimental-Initial-Corrupt-Check: true\nconfig-file: b\n"
        "peer-transport-security: {peer-client-cert-auth: true, client-cert-auth: true}\n"
    )

    found = from_file(tmp_path, text, "--data-dir=d", ETCD_MAX_LEARNERS="2")

    assert found.name == "a"
    assert named(found) == [
        "--data-dir",
        "ETCD_MAX_LEARNERS",
        "Experimental-Initial-Corrupt-Check",
        "config-file",
        "log-output",
        "peer-transport-security.client-cert-auth",
        "peer-transport-security.peer-client-cert-auth",
    ]


def test_flags_and_variables_without_effect_are_named_as_written() -> None:
    found = settings("--experimental-initial-corrupt-check --peer-cert-file=a", ETCD_MAX_WALS="5")

    assert named(found) == [
        "--experimental-initial-corrupt-check",
        "--peer-cert-file",
        "ETCD_MAX_WALS",
    ]


@pytest.mark.parametrize("text", ["# nothing\n", "listen-client-urls: http://127.0.0.1:1\n"])
def test_a_file_needs_no_advertised_url(tmp_path: Path, text: str) -> None:
    assert from_file(tmp_path, text).advertise_client_urls[0].port == 2379


def test_a_section_that_is_no_mapping_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="client-transport-security must contain"):
        from_file(tmp_path, "client-transport-security:\n  - client-cert-auth: true\n")


@pytest.mark.parametrize("side", ["client", "peer"])
def test_a_tls_setting_is_refused_only_if_a_listener_depends_on_it(tmp_path, side) -> None:
    section, curves = f"{side}-transport-security", "listen-curve-preferences"
    https = f"listen-{side}-urls: https://127.0.0.1:1\n"
    alone = f"{section}:\n  auto-tls: true\n"
    with_files = f"{alone}  cert-file: a\n  key-file: a\n  trusted-ca-file: a\n"

    assert named(from_file(tmp_path, https + with_files)) == [f"{section}.auto-tls"]
    assert len(from_file(tmp_path, f"{alone}{curves}: [X25519]").warnings) == 2
    with pytest.raises(ConfigurationError, match=f"{section}.auto-tls is not supported"):
        from_file(tmp_path, https + alone)
    with pytest.raises(ConfigurationError, match=f"{curves} is not supported"):
        from_file(tmp_path, f"{https}{with_files}{curves}: [X25519]")


def test_an_empty_variable_is_not_set() -> None:
    """As docker-compose passes `ETCD_INITIAL_CLUSTER_STATE=${STATE}` without a `STATE`."""
    assert settings(ETCD_INITIAL_CLUSTER_STATE="", ETCD_SNAPSHOT_COUNT="").is_new


def test_unknown_environment_variables_are_reported() -> None:
    environment = {
        "ETCD_NAME": "n1",
        "ETCD_CONFIG_FILE": "etcd.yml",
        "ETCD_ROOT_PASSWORD": "secret",  # of Bitnami's image
        "ETCD_PORT_2379_TCP": "tcp://10.0.0.5:2379",  # by Kubernetes, for a service
        "ETCDCTL_API": "3",
        "HOME": "/root",
    }

    assert unknown_variables(environment) == "ETCD_ROOT_PASSWORD"


@pytest.mark.parametrize(
    "switch",
    [
        "--experimental-initial-corrupt-check",
        "--pre-vote",
        "--experimental-enable-v2v3 /v2",
        "--experimental-unknown",
        "--experimental-unknown -1",
    ],
)
def test_a_boolean_flag_takes_no_value_and_other_flags_take_the_next_word(switch: str) -> None:
    assert settings(f"{switch} --name n1").name == "n1"


def test_the_flags_of_etcd_3_6_are_understood() -> None:
    found = settings(
        "--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s "
        "--max-learners 2"
    )

    assert (found.progress_interval, found.learners_max) == (5, 2)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("--nane=x", "-nane"),
        ("--name", "needs an argument: -name"),
        ("name", "'name'"),
        ("--snapshot-count=many", "--snapshot-count"),
        ("--client-cert-auth=maybe", "--client-cert-auth"),
        ("--client-cert-auth", "--trusted-ca-file"),
        ("--listen-client-urls=http://[bad --advertise-client-urls=http://a:1", "URL with a"),
        ("--listen-client-urls=10.0.0.1:2379 --advertise-client-urls=http://a:1", "URL with a"),
        ("--listen-client-urls=http://10.0.0.1:2379", "--advertise-client-urls is required"),
        ("--listen-client-urls=https://a:1 --advertise-client-urls=https://a:1", "--cert-file"),
        ("--listen-client-http-urls=https://a:1", "in --listen-client-http-urls needs --cert-file"),
        ("--listen-metrics-urls=https://a:1", "in --listen-metrics-urls needs --cert-file"),
        ("--listen-peer-urls=https://10.0.0.1:2380", "--peer-cert-file"),
        ("--initial-cluster=a=http://h1:1", "'default'"),
        ("--initial-cluster-state=old", "new or existing"),
        ("--heartbeat-interval=500", "--heartbeat-interval"),
        ("--auto-compaction-mode=often", "--auto-compaction-mode"),
        ("--auto-compaction-retention=5x", "--auto-compaction-retention"),
        ("--discovery=http://a:1", "--discovery is not supported"),
        ("--force-new-cluster", "shoal store recover"),
        ("--config-file=/no/such", "--config-file"),
    ],
)
def test_a_wrong_setting_is_named(line: str, words: str) -> None:
    with pytest.raises(ConfigurationError) as refused:
        settings(line)

    assert words in str(refused.value)


def test_settings_without_effect_are_logged() -> None:
    warnings = settings("--max-wals=5 --name=a --experimental-x=1").warnings

    assert [warning.split()[0] for warning in warnings] == ["--max-wals", "--experimental-x"]


@pytest.mark.parametrize(
    ("url", "announced"),
    [
        ("http://10.0.0.5:2380", "10.0.0.5:2380"),
        ("http://[fd00::5]:2380", "[fd00::5]:2380"),
        ("http://localhost:2380", None),  # the default: others don't reach us there
        ("http://10.0.0.5:0", None),
        ("http://no.such.invalid:2380", None),
    ],
)
def test_gossip_announces_the_address_that_others_are_given(url: str, announced: str) -> None:
    (found,) = read_urls("initial-advertise-peer-urls", url)

    assert own_place(found) == announced


def test_the_raft_port_is_predictable_unless_it_is_in_use() -> None:
    (found,) = read_urls("listen-peer-urls", "http://127.0.0.1:2380")
    (chosen,) = read_urls("listen-peer-urls", "http://127.0.0.1:20380")

    assert second_port(found) in (3380, 0)
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with suppress(OSError):  # another test's server has it
            other.bind(("127.0.0.1", 3380))
            other.listen()
        assert second_port(found) == second_port(chosen) == 0


def test_an_advertised_url_with_port_0_keeps_its_scheme() -> None:
    urls = read_urls("advertise-client-urls", "https://127.0.0.1:0,http://127.0.0.1:0")

    advertised = _announced(urls, [("127.0.0.1", 4001), ("127.0.0.1", 4002)])

    assert advertised == "https://127.0.0.1:4001,http://127.0.0.1:4002"


def test_a_negative_retention_time_is_rejected() -> None:
    with pytest.raises(ConfigurationError, match=r"retention must be 0 or more, not '-5h'"):
        settings("--auto-compaction-retention=-5h")


def test_a_negative_number_of_retained_revisions_disables_compaction_with_a_warning() -> None:
    result = settings("--auto-compaction-mode=revision --auto-compaction-retention=-5")

    assert (result.retention.revisions, result.retention.seconds) == (0, 0)
    assert [warning.split()[0] for warning in result.warnings] == ["--auto-compaction-retention"]
