"""The filters and the sort order of address templates."""

from ipaddress import ip_address

import pytest

from shoal.runtime.servers.consul.agent.addresses import Place, expand

HOSTS = ("127.0.0.1", "10.0.0.5", "100.64.0.1", "8.8.8.8")


def select(stage, hosts=HOSTS):
    places = [Place("eth0", ip_address(host), 8) for host in hosts]
    return expand(f'{{{{ GetAllInterfaces | {stage} | join "address" " " }}}}', lambda: places)


@pytest.mark.parametrize(
    ("stage", "expected"),
    [
        ('include "rfc" "1918"', "10.0.0.5"),
        ('include "rfc" "1918|6598"', "10.0.0.5 100.64.0.1"),
        ('exclude "rfc" "6890"', "8.8.8.8"),
        ('sort "name, -address"', "127.0.0.1 100.64.0.1 10.0.0.5 8.8.8.8"),
    ],
)
def test_a_template_selects_and_orders_addresses(stage, expected):
    assert select(stage) == expected


def test_an_unsupported_rfc_is_an_error():
    with pytest.raises(ValueError, match="RFC 1112 is not supported"):
        select('include "rfc" "1112"')


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ("up|Loopback", "127.0.0.1"),
        ("global unicast", "10.0.0.5"),
        ("link-local unicast", "169.254.0.1"),
    ],
)
def test_flags_select_addresses(flags, expected):
    hosts = ("127.0.0.1", "10.0.0.5", "169.254.0.1")
    assert select(f'include "flags" "{flags}"', hosts) == expected


@pytest.mark.parametrize("flags", ["loopbak", "down|loopbak"])
def test_an_unknown_flag_is_an_error(flags):
    with pytest.raises(ValueError, match="unknown flag 'loopbak'"):
        select(f'exclude "flags" "{flags}"')


def test_an_unsupported_interface_flag_logs_one_warning(caplog):
    assert select('exclude "flags" "point-to-point"') == " ".join(HOSTS)
    (message,) = caplog.messages
    assert "'point-to-point' is not supported" in message


@pytest.mark.parametrize("expression", ["(", "a{99999999999999999999}"])
def test_an_invalid_regular_expression_is_a_value_error(expression):
    with pytest.raises(ValueError, match="invalid regular expression"):
        select(f'include "name" "{expression}"')
