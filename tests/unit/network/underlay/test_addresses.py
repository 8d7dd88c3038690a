"""Choosing each host's advertise address from its interfaces."""

from __future__ import annotations

from ipaddress import IPv4Interface

import pytest

from overweave.core.model import Access, Host
from overweave.fleet.interface.advertise import Advertise
from overweave.network.underlay.addresses import choose_addresses
from overweave.remote.facts.net.interfaces import Interface, Interfaces


def make_host(reached_at, *interfaces, advertise=None):
    """Describe a host for `choose_for_hosts`. Each interface is given as ``("eth0", 1500, "10.0.0.1/24",
    …)``."""
    return (
        advertise,
        Interfaces(
            tuple(Interface(n, mtu, tuple(map(IPv4Interface, cidrs))) for n, mtu, *cidrs in interfaces), ()
        ),
        reached_at,
    )


def choose_for_hosts(nodes=None, **hosts):
    """Return the addresses as ``{name: (interface, address, mtu, flag)}``, and the refusals as text."""
    found, refused = choose_addresses(
        {
            n: (Host(n, Access(n), advertise), interfaces, ssh_address)
            for n, (advertise, interfaces, ssh_address) in hosts.items()
        },
        nodes or {},
    )
    return {n: (a.interface, a.address, a.mtu, a.flag) for n, a in found.items()}, [str(r) for r in refused]


NAT_INTERFACE = ("eth0", 1500, "10.0.2.15/24")
DOCKER0 = ("docker0", 1500, "172.17.0.1/16")
ADVERTISE_HINT = "  -> give it with `advertise:` in the inventory; candidates: "


def test_ssh_address_is_advertised_when_assigned_to_host():
    assert choose_for_hosts(
        a=make_host("10.0.0.1", ("eth0", 1500, "10.0.0.1/24"), ("eth1", 9000, "10.1.0.1/24"), DOCKER0),
        b=make_host("10.0.0.2", ("ens3", 1450, "10.0.0.2/24"), ("eth1", 9000, "10.1.0.2/24"), DOCKER0),
    ) == (
        {"a": ("eth0", "10.0.0.1", 1500, "10.0.0.1:2376"), "b": ("ens3", "10.0.0.2", 1450, "10.0.0.2:2376")},
        [],
    )


def test_secondary_interface_address_can_be_advertised():
    found, _ = choose_for_hosts(a=make_host("10.0.0.9", ("eth0", 1500, "10.0.0.1/24", "10.0.0.9/24")))
    assert found["a"] == ("eth0", "10.0.0.9", 1500, "10.0.0.9:2376")


@pytest.mark.parametrize("reached_at", ["127.0.0.1", "10.0.2.15"])
def test_vagrant_nat_address_shared_by_all_hosts_is_skipped(reached_at):
    found, refused = choose_for_hosts(
        a=make_host(reached_at, NAT_INTERFACE, ("eth1", 1500, "192.168.56.11/24"), DOCKER0),
        b=make_host(reached_at, NAT_INTERFACE, ("eth1", 1500, "192.168.56.12/24"), DOCKER0),
    )
    assert refused == []
    assert [f[1] for f in found.values()] == ["192.168.56.11", "192.168.56.12"]


def test_advertise_address_is_refused_as_ambiguous_when_hosts_share_two_subnets():
    both = [("eth1", 1500, "192.168.56.1{}/24"), ("eth2", 1500, "10.9.0.1{}/24")]
    hosts = {
        n: make_host("127.0.0.1", *((i, m, a.format(k)) for i, m, a in both)) for k, n in enumerate("ab", 1)
    }
    assert choose_for_hosts(**hosts) == (
        {},
        [
            f"{n}: it is not clear which address the other hosts reach\n{ADVERTISE_HINT}"
            f"192.168.56.1{k} (eth1), 10.9.0.1{k} (eth2)"
            for k, n in enumerate("ab", 1)
        ],
    )


def test_hosts_without_common_subnet_are_refused():
    _, refused = choose_for_hosts(
        a=make_host("127.0.0.1", NAT_INTERFACE, ("eth1", 1500, "192.168.1.2/24"), DOCKER0),
        b=make_host("127.0.0.1", NAT_INTERFACE, ("eth1", 1500, "192.168.2.2/24"), DOCKER0),
    )
    assert refused == [
        f"{n}: it is not clear which address the other hosts reach\n"
        f"{ADVERTISE_HINT}none is in a subnet of all hosts"
        for n in "ab"
    ]


def test_ssh_addresses_are_advertised_even_when_hosts_are_in_different_subnets():
    found, refused = choose_for_hosts(
        a=make_host("10.1.0.1", ("eth0", 1500, "10.1.0.1/24")),
        b=make_host("10.2.0.1", ("eth0", 1500, "10.2.0.1/24")),
    )
    assert (len(found), refused) == (2, [])


def test_docker_bridge_and_veth_addresses_are_never_advertised():
    _, refused = choose_for_hosts(
        a=make_host("127.0.0.1", ("br-1234", 1500, "172.18.0.1/16")),
        b=make_host("127.0.0.1", ("veth1", 1500, "172.18.0.2/16")),
    )
    assert len(refused) == 2


@pytest.mark.parametrize(
    ("advertise", "expected"),
    [
        ("eth1", ("eth1", "192.168.56.11", 9000, "eth1:2376")),
        ("192.168.56.11", ("eth1", "192.168.56.11", 9000, "192.168.56.11:2376")),
        ("192.168.56.12", ("eth1", "192.168.56.12", 9000, "192.168.56.12:2376")),
    ],
)
def test_inventory_advertise_overrides_ssh_address(advertise, expected):
    eth1 = ("eth1", 9000, "192.168.56.11/24", "192.168.56.12/24")
    found, refused = choose_for_hosts(
        a=make_host("10.0.2.15", NAT_INTERFACE, eth1, DOCKER0, advertise=advertise)
    )
    assert (found, refused) == ({"a": expected}, [])


@pytest.mark.parametrize(
    ("advertise", "message"),
    [
        ("eth9", "a: there is no interface eth9\n  -> it has: eth0, tun0"),
        ("tun0", "a: interface tun0 has no IPv4 address\n  -> see `ip address show tun0`"),
        (
            "10.9.9.9",
            "a: advertise address 10.9.9.9 is not one of this host's\n"
            "  -> its own are: 10.0.2.15 (eth0), 172.17.0.1 (docker0)",
        ),
    ],
)
def test_advertise_address_missing_on_host_is_refused(advertise, message):
    assert choose_for_hosts(
        a=make_host("x", ("lo", 65536), NAT_INTERFACE, ("tun0", 1500), DOCKER0, advertise=advertise)
    ) == (
        {},
        [message],
    )


def test_duplicate_advertise_address_is_refused():
    _, refused = choose_for_hosts(
        a=make_host("x", NAT_INTERFACE, advertise="eth0"),
        b=make_host("y", NAT_INTERFACE, advertise="10.0.2.15"),
        c=make_host("10.0.0.3", ("e", 1, "10.0.0.3/8")),
    )
    assert refused == [
        "a, b would all advertise 10.0.2.15\n"
        "  -> give each host an address of its own with `advertise:` in the inventory"
    ]


def test_cluster_store_node_is_named_by_ip_and_port_even_if_interface_name_is_advertised():
    assert Advertise("eth1", "10.0.0.1", 1500, "eth1").node == "10.0.0.1:2376"


def make_dual_homed(number, *more, advertise=None):
    """Describe a host on two networks that ssh reaches on the first."""
    links = [("eth0", 1500, f"10.0.0.{number}/24"), ("eth1", 1400, f"10.1.0.{number}/24"), *more]
    return make_host(f"10.0.0.{number}", *links, advertise=advertise)


def choose_ips(nodes, **hosts):
    """Return the chosen address by host name, and assert that no host was refused."""
    found, refused = choose_for_hosts(nodes, **hosts)
    assert refused == []
    return {name: address for name, (_, address, _, _) in found.items()}


def test_swarm_node_address_overrides_ssh_and_inventory():
    nodes = {"a": "10.1.0.1", "b": "10.1.0.2"}
    assert choose_ips(nodes, a=make_dual_homed(1), b=make_dual_homed(2, advertise="eth0")) == nodes


def test_joining_host_prefers_subnet_of_swarm_nodes():
    nodes = {"a": "10.1.0.1", "b": "10.1.0.2"}
    assert (
        choose_ips(nodes, a=make_dual_homed(1), b=make_dual_homed(2), c=make_dual_homed(3))["c"] == "10.1.0.3"
    )
    assert (
        choose_ips(nodes, a=make_dual_homed(1), b=make_dual_homed(2), c=make_dual_homed(3, advertise="eth0"))[
            "c"
        ]
        == "10.0.0.3"
    )
    far = make_host("10.9.0.3", ("eth0", 1500, "10.9.0.3/24"))
    assert choose_ips(nodes, a=make_dual_homed(1), b=make_dual_homed(2), c=far)["c"] == "10.9.0.3", (
        "a router may lead there"
    )


def test_host_with_two_addresses_in_swarm_subnet_advertises_the_one_used_for_ssh():
    both = make_dual_homed(3, ("eth2", 1500, "10.0.0.33/24"))
    assert choose_ips({"a": "10.0.0.1"}, a=make_dual_homed(1), c=both)["c"] == "10.0.0.3"


@pytest.mark.parametrize("known", ["127.0.0.1", "10.0.0.99", ""])
def test_swarm_node_address_missing_on_host_is_ignored(known):
    assert choose_ips({"a": known}, a=make_dual_homed(1), b=make_dual_homed(2)) == {
        "a": "10.0.0.1",
        "b": "10.0.0.2",
    }
