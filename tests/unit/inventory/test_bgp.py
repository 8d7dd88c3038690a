"""The section `bgp` of an inventory, and its way into the hosts' settings."""

import json

import pytest

from overweave.agent.model.routed_bgp import BgpConfig, Router, Uplink
from overweave.agent.model.routed_config import RoutedConfig, RoutedMember, parse_routed_config
from overweave.core.errors import InventoryError
from overweave.inventory.load import parse_fleet

ROUTER = "{address: 10.0.0.1, as: 65000}"
CONFIG = RoutedConfig(
    "n", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, (RoutedMember(0, "a", "10.0.0.2"),)
)


def parse_bgp_fleet(asn=65001, routers=ROUTER, admit="10.20.0.0/16", more=""):
    return parse_fleet(f"hosts: [web1]\nbgp: {{as: {asn}, routers: [{routers}], admit: {admit}{more}}}\n")


def test_overlapping_subnets_in_bgp_allow_list_are_merged():
    """nftables refuses overlapping networks."""
    found = parse_bgp_fleet(admit="[10.20.1.0/24, 10.20.0.0/16, 192.0.2.7]").bgp
    assert found == BgpConfig(65001, (Router("10.0.0.1", 65000),), ("10.20.0.0/16", "192.0.2.7/32"))


@pytest.mark.parametrize(("text", "wanted"), [("", None), ("bgp:", None), ("bgp: false", BgpConfig())])
def test_only_explicit_false_disables_bgp(text, wanted):
    assert parse_fleet(f"hosts: [web1]\n{text}\n").bgp == wanted


@pytest.mark.parametrize(
    ("given", "words"),
    [
        ({"asn": 0}, "bgp.as"),
        ({"asn": 1 << 32}, "bgp.as"),
        ({"routers": ""}, "bgp.routers: is empty"),
        ({"routers": "{address: 10.0.0.1}"}, "bgp.routers.0.as: is missing"),
        ({"routers": "{address: tor1, as: 1}"}, "'tor1' is no IP address"),
        ({"routers": "{address: 'fe80::1', as: 1}"}, "routable address"),
        ({"routers": f"{ROUTER}, {ROUTER}"}, "given twice"),
        ({"admit": "10.20.0.1/16"}, "host bits"),
        ({"admit": "'2001:db8::/32'"}, "no router would learn the IPv6 slices"),
        ({"more": ", password: x"}, "bgp.password: unknown key"),
        ({"more": ", password_file: /nonexistent/file"}, "No such file"),
    ],
)
def test_invalid_bgp_settings_are_refused(given, words):
    with pytest.raises(InventoryError, match=words):
        parse_bgp_fleet(**given)


@pytest.mark.parametrize("text", ["", 'quo"te', "two\nlines", "x" * 81, "ümlaut"])
def test_unusable_bgp_password_is_refused_without_being_shown(tmp_path, text):
    """BIRD or the kernel would not accept these passwords."""
    (file := tmp_path / "secret").write_text(text)
    with pytest.raises(InventoryError, match="no usable password") as caught:
        parse_bgp_fleet(more=f", password_file: {file}")
    assert not text or text not in str(caught.value)


def test_legacy_host_config_without_bgp_key_still_parses():
    raw = json.loads(CONFIG.text())
    del raw["bgp"]
    assert parse_routed_config(json.dumps(raw)) == CONFIG


def test_bgp_config_values_that_would_inject_nftables_rules_are_rejected():
    bgp = parse_bgp_fleet().bgp._replace(uplinks=(Uplink(0, ("eth0",), ("10.20.0.5",)),))
    text = CONFIG._replace(bgp=bgp).text()
    assert parse_routed_config(text).bgp == bgp
    for word in ("eth0", "10.20.0.5", "10.20.0.0/16", "10.0.0.1"):
        with pytest.raises(ValueError, match=r"."):
            parse_routed_config(text.replace(word, f"{word} }} accept"))
