"""Tests what prevents an encrypted tunnel, and what helps."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import deployed

from overweave.backends.swarm.preflight.swarm_nodes import known_by
from overweave.overlay.preflight import tunnel
from overweave.remote.facts.between.paths import HostEnd, PairFacts
from overweave.remote.facts.between.report import Port, Taken
from overweave.remote.facts.fleet import Survey
from overweave.remote.facts.tunnel import INTERFACE, Tools, TunnelFacts

from .test_machines import CLEAN

ALL = {("host1", "host2"): "10.0.0.12:51820", ("host2", "host1"): "10.0.0.11:51820"}


def found(check, survey=None, *, tools=None, taken=None, wanted=None, manager="apt-get"):
    site = Site(inventory_of(2, underlay=wanted or "wireguard"))
    site.boxes["host1"].package_manager = manager
    if tools is not None:
        site.boxes["host1"].tunnel = TunnelFacts(tools)
    pairs = PairFacts(1500, {"host1": HostEnd("10.0.0.11", (taken,) if taken else ())})
    facts = replace(site.facts(), survey=survey or Survey(ALL), pairs=pairs)
    return [f"{f.where}: {f.seen} -> {f.fix}" for f in check(facts)]


@pytest.mark.parametrize(
    ("tools", "seen"),
    [
        (Tools(nft=True, wg=True, kernel=True), []),
        (Tools(nft=True, device=True), []),
        (
            Tools(nft=True, wg=True),
            [
                "host1: its kernel has no WireGuard, and no /dev/net/tun for the program that does the same "
                "-> `modprobe wireguard`, which Linux has since 5.6; if there is no such module, install "
                "those of the running kernel"
            ],
        ),
        (
            Tools(nft=True, kernel=True),
            [
                "host1: wireguard-tools can't be installed: there is none of apt-get, dnf, yum, zypper, "
                "pacman -> install it yourself, then try again"
            ],
        ),
    ],
)
def test_a_host_needs_wireguard_or_a_way_to_get_it(tools, seen):
    assert found(tunnel.tools, tools=tools, manager="apt-get" if tools.device else "") == seen


@pytest.mark.parametrize("program", [False, True])
def test_a_module_that_does_not_load_is_refused_unless_a_program_replaces_it(program):
    site = Site(inventory_of(2, underlay="wireguard"))
    site.boxes["host1"].tunnel = TunnelFacts(
        Tools(wg=True, kernel=True, program=program, device=True, nft=True)
    )
    facts = replace(site.facts(), machines={"host1": replace(CLEAN, no_wireguard="Unknown device type.")})
    seen = "its kernel has WireGuard, and refuses to use it: Unknown device type."
    assert [finding.seen for finding in tunnel.tools(facts)] == ([] if program else [seen])


def test_a_package_manager_that_fails_is_quoted():
    survey = Survey(ALL, uninstallable={"host1": "E: Unable to locate package wireguard-tools"})
    tools = Tools(nft=True, kernel=True)
    assert found(tunnel.tools, survey, tools=tools) == [
        "host1: wireguard-tools can't be installed: E: Unable to locate package wireguard-tools "
        "-> see `apt-get install wireguard-tools` on the host"
    ]


@pytest.mark.parametrize(
    ("release", "manager", "fix"),
    [
        ("4.18.0-553.el8_10.x86_64", "dnf", "noarch.rpm && dnf install kmod-wireguard wireguard-tools`"),
        ("5.4.0", "pacman", "see `pacman --sync wireguard-tools wireguard-go` on the host"),
    ],
)
def test_the_remedy_for_missing_packages_fits_the_system(release, manager, fix):
    survey = Survey(ALL, uninstallable={"host1": "no such package"})
    tools = Tools(nft=True, device=True, release=release)
    (finding,) = found(tunnel.tools, survey, tools=tools, manager=manager)
    assert finding.endswith(fix)


@pytest.mark.parametrize(
    ("process", "who"), [("openvpn", "openvpn (pid 7)"), ("", "another tunnel of the kernel")]
)
def test_a_taken_port_is_told_with_another_one(process, who):
    taken = Taken(Port("udp", 51820), "10.0.0.11", "EADDRINUSE", process, 7)
    assert found(tunnel.port, taken=taken) == [
        f"host1: UDP 51820 is taken by {who} -> choose another port for the tunnel in the inventory, as in "
        "`underlay: {port: 51821}`"
    ]
    assert found(tunnel.port, taken=replace(taken, port=Port("udp", 7946))) == []


def test_the_port_of_a_tunnel_that_runs_is_its_own():
    facts = deployed(inventory_of(2, underlay="wireguard")).facts()
    taken = Taken(Port("udp", 51820), "10.0.0.11", "EADDRINUSE", "", 0)
    pairs = PairFacts(1500, {"host1": HostEnd("10.0.0.11", (taken,))})
    assert list(tunnel.port(replace(facts, survey=Survey(ALL), pairs=pairs))) == []


def test_an_endpoint_that_no_name_server_knows():
    assert found(tunnel.endpoints, Survey(ALL, unresolved={"host2": ("offce.test",)})) == [
        "host2: it finds no address for offce.test -> correct it, or see `getent hosts offce.test` on the "
        "host"
    ]


def test_a_pair_without_any_way():
    assert found(tunnel.reachability, Survey({})) == [
        ": UDP 51820 passes in neither direction between host1 and host2 -> let firewalls pass UDP 51820 to "
        "host1 (10.0.0.11); if a router forwards a port to a host, name it in the inventory: "
        "`endpoint: HOST:PORT`"
    ]
    assert found(tunnel.reachability) == []
    assert found(tunnel.reachability, Survey({("host2", "host1"): "10.0.0.11:51820"})) == []


def test_a_cloned_host():
    site = deployed(inventory_of(2, underlay="wireguard"))
    site.boxes["host2"].tunnel = site.boxes["host1"].tunnel
    (finding,) = tunnel.clones(site.facts())
    assert (finding.host, finding.seen) == ("host2", "it has the key of host1, as if it was cloned")


@pytest.mark.parametrize(
    ("subnet", "seen"),
    [
        ("10.9.0.0/24", []),
        ("10.211.7.0/24", ["overlaps 10.211.0.0/16 of network overweave"]),
        ("10.0.0.0/23", ["covers 10.0.0.0/24: eth0 of host1 is in 10.0.0.0/24"]),
    ],
)
def test_the_range_of_the_inventory_must_be_free(subnet, seen):
    lines = found(tunnel.range_, wanted={"subnet": subnet})
    assert [line.partition(f"{subnet} ")[2].partition(" ->")[0] for line in lines] == seen


def test_the_range_of_a_tunnel_stays():
    site = deployed(inventory_of(2, underlay="wireguard"))
    site.wanted = site.wanted | {"underlay": {"subnet": "10.9.0.0/24"}}
    (finding,) = tunnel.range_(site.facts())
    assert finding.seen == "its tunnel has the range 10.255.255.0/24, and the inventory wants 10.9.0.0/24"


def test_a_swarm_gets_its_address_back_with_the_tunnel():
    """Nobody is told to give it to a network card, where it would leave in clear."""
    site = deployed(inventory_of(3, underlay="wireguard", backend="swarm", store={}))
    box = site.boxes["host2"]
    box.tunnel = replace(box.tunnel, running=None, active=False)
    del box.interfaces[INTERFACE]
    assert list(known_by(site.facts())) == []
