"""The table of etcd's settings drives the parser and `--help`."""

import re
import shutil
import subprocess

import attrs
import pytest

from shoal.runtime.servers.etcd.command import run_command
from shoal.runtime.servers.etcd.configuration.flags import ConfigurationError, read_settings
from shoal.runtime.servers.etcd.configuration.table import SETTINGS, Support, rows
from shoal.runtime.servers.etcd.settings import make_settings

pytestmark = pytest.mark.real_time

#: Makes every other setting valid and effective.
BASE = {
    "listen-peer-urls": "https://a:1",
    "listen-metrics-urls": "https://a:1",
    "advertise-client-urls": "http://a:1",
    "compact-hash-check-enabled": "true",
    "auto-compaction-retention": "1",
    **dict.fromkeys(("peer-cert-file", "peer-key-file", "peer-trusted-ca-file"), "a"),
    **dict.fromkeys(("cert-file", "key-file", "trusted-ca-file"), "a"),
}

VALUES = {
    "initial-cluster": "default=http://b:2",
    "initial-cluster-state": "existing",
    "auto-compaction-mode": "revision",
    "auto-compaction-retention": "2",
    "compact-hash-check-enabled": "false",
    "feature-gates": "InitialCorruptCheck=true",
    "auth-token": "jwt,sign-method=RS256,priv-key=a,ttl=1m",
    "log-level": "warn",
}


def other_value(setting):
    """Return a valid value that is not the default."""
    if setting.name in VALUES:
        return VALUES[setting.name]
    if setting.is_switch:
        return str(setting.default != "true")
    if setting.default.isdecimal():
        return str(int(setting.default) + 1)
    return "7s" if setting.default[:1].isdecimal() else "http://b:2"


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", sorted(SETTINGS.keys() - {"config-file", "listen-curve-preferences"})
)
def test_a_setting_works_is_logged_or_is_refused_by_name(name):
    setting = SETTINGS[name]
    value = other_value(setting)
    given = read_settings([f"--{name}={value}"], {})
    variable = f"ETCD_{name.upper().replace('-', '_')}"
    assert read_settings([], {variable: value}) == given
    if setting.support is Support.REFUSED:
        with pytest.raises(ConfigurationError, match=f"--{name} is not supported"):
            make_settings(given)
        return
    base, changed = make_settings(BASE), make_settings(BASE | given)
    if setting.support is Support.WORKS:
        assert changed != base
    else:
        assert changed == attrs.evolve(base, warnings=(f"--{name} has no effect: {setting.note}",))


def test_the_help_lists_the_table(capsys):
    assert run_command(["--help"], "shoal etcd") == 0
    printed = capsys.readouterr().out
    assert SETTINGS.keys() <= set(re.findall(r"--([\w-]+)", printed))
    assert [note for *_, note in rows() if note not in " ".join(printed.split())] == []
    assert ".md" not in printed


def test_a_file_may_have_empty_values_and_durations_in_nanoseconds(tmp_path):
    file = tmp_path / "etcd.yml"
    file.write_text(
        "snapshot-count:\ngrpc-keepalive-interval: 3000000000\nexperimental-max-learners: 2\n"
        "client-transport-security:\npeer-transport-security:\n  allowed-cn:\n  allowed-hostname:\n"
    )
    settings = make_settings(read_settings([f"--config-file={file}"], {}))
    assert (settings.keepalive.interval, settings.learners_max) == (3, 2)

    file.write_text("peer-transport-security:\n  allowed-cn: [etcd]\n")
    with pytest.raises(
        ConfigurationError, match=r"peer-transport-security\.allowed-cn is not supported"
    ):
        make_settings(read_settings([f"--config-file={file}"], {}))


def test_a_file_may_have_socket_options_and_numbers_with_exponents(tmp_path):
    file = tmp_path / "etcd.yml"
    file.write_text(
        "socket-options:\n  reuse-address: true\n  reuse-port: true\n"
        "quota-backend-bytes: 8.589934592e+09\ndiscovery-config: {}\n"
    )
    settings = make_settings(read_settings([f"--config-file={file}"], {}))

    assert settings.quota_backend_bytes == 8 << 30
    assert ignored_flags(settings) == {"socket-options.reuse-address", "socket-options.reuse-port"}


def ignored_flags(settings):
    return {warning.split()[0] for warning in settings.warnings}


@pytest.mark.parametrize(
    ("gates", "interval", "ignored"),
    [
        ("AllAlpha=true", 60, "--set-member-localaddr"),
        ("CompactHashCheck=false,AllAlpha=true", 0, "--initial-corrupt-check"),
        ("AllBeta=true", 0, "--txn-mode-write-with-shared-buffer"),
        ("SetMemberLocalAddr=true", 0, "--set-member-localaddr"),
    ],
)
def test_a_group_of_feature_gates_sets_the_gates_that_are_not_listed(gates, interval, ignored):
    settings = make_settings({"feature-gates": gates})

    assert settings.corrupt_check_time == interval
    assert ignored in ignored_flags(settings)


@pytest.mark.parametrize(
    ("name", "value", "is_logged"),
    [
        ("snapshot-count", "0", False),
        ("auth-token-ttl", "0", False),
        ("bcrypt-cost", "3", True),
        ("bcrypt-cost", "32", True),
    ],
)
def test_some_values_select_the_default_as_in_etcd(name, value, is_logged):
    settings = make_settings({name: value})

    assert attrs.evolve(settings, warnings=()) == make_settings({})
    assert ignored_flags(settings) == ({f"--{name}"} if is_logged else set())


def test_learners_can_be_forbidden_and_any_negative_quota_disables_the_quota():
    assert make_settings({"max-learners": "0"}).learners_max == 0
    assert make_settings({"quota-backend-bytes": "-2"}).quota_backend_bytes < 0


@pytest.mark.interop
@pytest.mark.skipif(not shutil.which("etcd"), reason="etcd is not installed")
def test_the_table_has_every_flag_of_the_installed_etcd():
    printed = subprocess.run(["etcd", "--help"], capture_output=True, text=True, check=False)
    flags = re.findall(
        r"^  --(?:experimental-)?([\w-]+)", printed.stdout + printed.stderr, re.MULTILINE
    )

    assert len(flags) > 50
    assert set(flags) <= SETTINGS.keys()
