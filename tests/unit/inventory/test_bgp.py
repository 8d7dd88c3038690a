"""The section `bgp` of an inventory, and its way into the hosts' settings."""

import json

import pytest

from overweave.agent.routed_bgp import Bgp, Router, Uplink
from overweave.agent.routed_config import Config, Member, parse_config
from overweave.core.errors import InventoryError
from overweave.inventory.load import parse_fleet

ROUTER = "{address: 10.0.0.1, as: 65000}"
CONFIG = Config("n", "10.211.0.0/16", "", 24, "vxlan", 8472, 1450, 1, (Member(0, "a", "10.0.0.2"),))


def fleet(asn=65001, routers=ROUTER, admit="10.20.0.0/16", more=""):
    return parse_fleet(f"hosts: [web1]\nbgp: {{as: {asn}, routers: [{routers}], admit: {admit}{more}}}\n")


def test_overlapping_networks_are_merged_because_nftables_refuses_them():
    found = fleet(admit="[10.20.1.0/24, 10.20.0.0/16, 192.0.2.7]").bgp
    assert found == Bgp(65001, (Router("10.0.0.1", 65000),), ("10.20.0.0/16", "192.0.2.7/32"))


@pytest.mark.parametrize(("text", "wanted"), [("", None), ("bgp:", None), ("bgp: false", Bgp())])
def test_only_false_removes_it(text, wanted):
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
def test_a_mistake_is_refused(given, words):
    with pytest.raises(InventoryError, match=words):
        fleet(**given)


@pytest.mark.parametrize("text", ["", 'quo"te', "two\nlines", "x" * 81, "ümlaut"])
def test_a_password_that_bird_or_the_kernel_cannot_take_is_refused_and_not_shown(tmp_path, text):
    (file := tmp_path / "secret").write_text(text)
    with pytest.raises(InventoryError, match="no usable password") as caught:
        fleet(more=f", password_file: {file}")
    assert not text or text not in str(caught.value)


def test_settings_of_earlier_versions_have_no_bgp():
    raw = json.loads(CONFIG.text())
    del raw["bgp"]
    assert parse_config(json.dumps(raw)) == CONFIG


def test_settings_with_text_that_would_be_syntax_in_a_packet_filter_are_damaged():
    bgp = fleet().bgp._replace(uplinks=(Uplink(0, ("eth0",), ("10.20.0.5",)),))
    text = CONFIG._replace(bgp=bgp).text()
    assert parse_config(text).bgp == bgp
    for word in ("eth0", "10.20.0.5", "10.20.0.0/16", "10.0.0.1"):
        with pytest.raises(ValueError, match=r"."):
            parse_config(text.replace(word, f"{word} }} accept"))
