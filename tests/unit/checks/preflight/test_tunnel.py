"""Tests what prevents an encrypted tunnel, and what helps."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of
from tests.golden.test_plans import make_deployed_site

from overweave.backends.swarm.preflight.swarm_nodes import check_node_addresses
from overweave.checks.preflight import tunnel
from overweave.remote.facts.between.paths import HostEnd, PairFacts
from overweave.remote.facts.between.report import Port, TakenPort
from overweave.remote.facts.fleet import TunnelSurvey
from overweave.remote.facts.installed.tunnel import INTERFACE, TunnelFacts, WireGuardSupport

from .test_machines import HEALTHY_MACHINE

ALL_PAIRS_REACHED = {("host1", "host2"): "10.0.0.12:51820", ("host2", "host1"): "10.0.0.11:51820"}


def run_tunnel_check(check, survey=None, *, tools=None, taken=None, wanted=None, manager="apt-get"):
    site = Site(inventory_of(2, underlay=wanted or "wireguard"))
    site.boxes["host1"].package_manager = manager
    if tools is not None:
        site.boxes["host1"].tunnel = TunnelFacts(tools)
    pairs = PairFacts(1500, {"host1": HostEnd("10.0.0.11", (taken,) if taken else ())})
    facts = replace(site.facts(), survey=survey or TunnelSurvey(ALL_PAIRS_REACHED), pairs=pairs)
    return [f"{f.where}: {f.seen} -> {f.fix}" for f in check(facts)]


@pytest.mark.parametrize(
    ("tools", "seen"),
    [
        (WireGuardSupport(nft=True, wg=True, kernel=True), []),
        (WireGuardSupport(nft=True, device=True), []),
        (
            WireGuardSupport(nft=True, wg=True),
            [
                "host1: its kernel has no WireGuard, and no /dev/net/tun for the program that does the same "
                "-> `modprobe wireguard`, which Linux has since 5.6; if there is no such module, install "
                "those of the running kernel"
            ],
        ),
        (
            WireGuardSupport(nft=True, kernel=True),
            [
                "host1: wireguard-tools can't be installed: there is none of apt-get, dnf, yum, zypper, "
                "pacman -> install it yourself, then try again"
            ],
        ),
    ],
)
def test_tunnel_requires_wireguard_installed_or_installable(tools, seen):
    assert (
        run_tunnel_check(
            tunnel.check_wireguard_available, tools=tools, manager="apt-get" if tools.device else ""
        )
        == seen
    )


@pytest.mark.parametrize("program", [False, True])
def test_unloadable_wireguard_module_is_refused_without_userspace_fallback(program):
    site = Site(inventory_of(2, underlay="wireguard"))
    site.boxes["host1"].tunnel = TunnelFacts(
        WireGuardSupport(wg=True, kernel=True, program=program, device=True, nft=True)
    )
    facts = replace(
        site.facts(), machines={"host1": replace(HEALTHY_MACHINE, no_wireguard="Unknown device type.")}
    )
    seen = "its kernel has WireGuard, and refuses to use it: Unknown device type."
    assert [finding.seen for finding in tunnel.check_wireguard_available(facts)] == (
        [] if program else [seen]
    )


def test_uninstallable_wireguard_is_reported_with_package_managers_error_text():
    survey = TunnelSurvey(
        ALL_PAIRS_REACHED, uninstallable={"host1": "E: Unable to locate package wireguard-tools"}
    )
    tools = WireGuardSupport(nft=True, kernel=True)
    assert run_tunnel_check(tunnel.check_wireguard_available, survey, tools=tools) == [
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
def test_install_hint_for_missing_wireguard_packages_matches_hosts_distribution(release, manager, fix):
    survey = TunnelSurvey(ALL_PAIRS_REACHED, uninstallable={"host1": "no such package"})
    tools = WireGuardSupport(nft=True, device=True, release=release)
    (finding,) = run_tunnel_check(tunnel.check_wireguard_available, survey, tools=tools, manager=manager)
    assert finding.endswith(fix)


@pytest.mark.parametrize(
    ("process", "who"), [("openvpn", "openvpn (pid 7)"), ("", "another tunnel of the kernel")]
)
def test_taken_tunnel_port_is_reported_with_alternative(process, who):
    taken = TakenPort(Port("udp", 51820), "10.0.0.11", "EADDRINUSE", process, 7)
    assert run_tunnel_check(tunnel.check_tunnel_port_free, taken=taken) == [
        f"host1: UDP 51820 is taken by {who} -> choose another port for the tunnel in the inventory, as in "
        "`underlay: {port: 51821}`"
    ]
    assert run_tunnel_check(tunnel.check_tunnel_port_free, taken=replace(taken, port=Port("udp", 7946))) == []


def test_port_held_by_running_tunnel_is_no_conflict():
    facts = make_deployed_site(inventory_of(2, underlay="wireguard")).facts()
    taken = TakenPort(Port("udp", 51820), "10.0.0.11", "EADDRINUSE", "", 0)
    pairs = PairFacts(1500, {"host1": HostEnd("10.0.0.11", (taken,))})
    assert (
        list(
            tunnel.check_tunnel_port_free(replace(facts, survey=TunnelSurvey(ALL_PAIRS_REACHED), pairs=pairs))
        )
        == []
    )


def test_unresolvable_tunnel_endpoint_is_reported():
    assert run_tunnel_check(
        tunnel.check_endpoints_resolve, TunnelSurvey(ALL_PAIRS_REACHED, unresolved={"host2": ("offce.test",)})
    ) == [
        "host2: it finds no address for offce.test -> correct it, or see `getent hosts offce.test` on the "
        "host"
    ]


def test_host_pair_is_reported_only_if_unreachable_in_both_directions():
    assert run_tunnel_check(tunnel.check_tunnel_reachability, TunnelSurvey({})) == [
        ": UDP 51820 passes in neither direction between host1 and host2 -> let firewalls pass UDP 51820 to "
        "host1 (10.0.0.11); if a router forwards a port to a host, name it in the inventory: "
        "`endpoint: HOST:PORT`"
    ]
    assert run_tunnel_check(tunnel.check_tunnel_reachability) == []
    assert (
        run_tunnel_check(
            tunnel.check_tunnel_reachability, TunnelSurvey({("host2", "host1"): "10.0.0.11:51820"})
        )
        == []
    )


def test_duplicate_tunnel_key_is_reported_as_cloned_host():
    site = make_deployed_site(inventory_of(2, underlay="wireguard"))
    site.boxes["host2"].tunnel = site.boxes["host1"].tunnel
    (finding,) = tunnel.check_unique_tunnel_keys(site.facts())
    assert (finding.host, finding.seen) == ("host2", "it has the key of host1, as if it was cloned")


@pytest.mark.parametrize(
    ("subnet", "seen"),
    [
        ("10.9.0.0/24", []),
        ("10.211.7.0/24", ["overlaps 10.211.0.0/16 of network overweave"]),
        ("10.0.0.0/23", ["covers 10.0.0.0/24: eth0 of host1 is in 10.0.0.0/24"]),
    ],
)
def test_tunnel_subnet_overlapping_overlay_or_underlay_is_reported(subnet, seen):
    lines = run_tunnel_check(tunnel.check_tunnel_subnet, wanted={"subnet": subnet})
    assert [line.partition(f"{subnet} ")[2].partition(" ->")[0] for line in lines] == seen


def test_changing_subnet_of_existing_tunnel_is_reported():
    site = make_deployed_site(inventory_of(2, underlay="wireguard"))
    site.wanted = site.wanted | {"underlay": {"subnet": "10.9.0.0/24"}}
    (finding,) = tunnel.check_tunnel_subnet(site.facts())
    assert finding.seen == "its tunnel has the range 10.255.255.0/24, and the inventory wants 10.9.0.0/24"


def test_swarm_node_ip_is_not_reported_missing_when_its_wireguard_interface_is_down():
    """The usual hint would put the address on a NIC, where packets would leave unencrypted."""
    site = make_deployed_site(inventory_of(3, underlay="wireguard", backend="swarm", store={}))
    box = site.boxes["host2"]
    box.tunnel = replace(box.tunnel, running=None, active=False)
    del box.interfaces[INTERFACE]
    assert list(check_node_addresses(site.facts())) == []
