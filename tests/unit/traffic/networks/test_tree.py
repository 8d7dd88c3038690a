"""The tree of networks, endpoints and sandboxes of captured hosts, and the faults that it reports."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.traffic.networks.engine_answers import (
    build_fleet_overview,
    gather_captured_networks,
    replace_links,
)

from overweave.remote.facts.net.namespaces import HOST_NAMESPACE

HOST1_NETWORKS = gather_captured_networks("host1")
WEB, DB, OVERLAY = "46af1713ddd3", "4f4209e6f780", "1-9df9a7e162"


def build_host_tree(seen=HOST1_NETWORKS, **more):
    (host_tree,) = build_fleet_overview(seen, **more).trees
    return host_tree


def find_network(host_tree, name):
    return next(network for network in host_tree.networks if network.name == name)


def find_endpoint(host_tree, network, holder):
    return next(e for e in find_network(host_tree, network).endpoints if e.holder == holder)


def test_tree_shows_overlay_bridge_vxlan_peers_and_veth_pairs():
    its = find_network(build_host_tree(), "overweave")
    assert (its.namespace, its.vnis, its.wrong) == (OVERLAY, (256,), ())
    (bridge,), (vxlan,) = its.bridges, its.vxlans
    assert (bridge.name, bridge.addresses) == ("br0", ("10.211.0.1/16",))
    assert (vxlan.vni, vxlan.port, vxlan.device.master) == (256, 4789, "br0")
    assert vxlan.peers == {"10.96.1.12": 1, "10.96.1.13": 1}
    web = find_endpoint(build_host_tree(), "overweave", "web")
    assert (web.name, web.address, web.mac) == ("web", "10.211.0.5/16", "02:42:0a:d3:00:05")
    assert (web.interface.name, web.port.name, web.port.master) == ("eth0", "veth1", "br0")
    assert (web.interface.peer, web.port.peer) == (web.port.index, web.interface.index)
    assert (web.sandbox, web.wrong) == (WEB, ())


def test_tree_shows_gwbridge_endpoint_of_overlay_container():
    web = find_endpoint(build_host_tree(), "docker_gwbridge", "web")
    assert (web.name, web.interface.name, web.port.master) == (
        "gateway_46af1713ddd3",
        "eth1",
        "docker_gwbridge",
    )
    assert web.sandbox == WEB


def test_bridge_network_lists_stopped_containers_apart_from_active_endpoints():
    shop = find_network(build_host_tree(), "shop")
    assert [b.name for b in shop.bridges] == ["br-8c9a62ccc699"]
    assert [(e.holder, e.interface.name, e.port.master) for e in shop.endpoints] == [
        ("db", "eth1", "br-8c9a62ccc699")
    ]
    assert shop.waiting == ("old",)


def test_tree_shows_namespaces_for_network_modes_container_host_and_none():
    host_tree = build_host_tree()
    web = host_tree.find_sandbox(WEB)
    assert [(m.name, m.pid, m.joined) for m in web.members] == [("web", 1465, False), ("sidecar", 1552, True)]
    assert (web.name_servers, web.own, web.wrong) == (("127.0.0.11",), False, ())
    assert [d.name for d in web.devices] == ["lo", "eth0", "eth1"]
    host_sandbox = host_tree.find_sandbox("default")
    assert (host_sandbox.own, host_sandbox.devices, [m.name for m in host_sandbox.members]) == (
        True,
        (),
        ["bare", "consul"],
    )
    assert [e.sandbox for e in find_network(host_tree, "host").endpoints] == ["default", "default"]
    (lone,) = find_network(host_tree, "none").endpoints
    assert [d.name for d in host_tree.find_sandbox(lone.sandbox).devices] == ["lo"]
    assert host_tree.find_sandbox(lone.sandbox).name_servers == ("8.8.8.8", "8.8.4.4")
    assert host_tree.wrong == ()
    assert host_tree.find_sandbox("") is None


def test_endpoint_is_attributed_to_container_owning_the_namespace_not_to_its_sidecar():
    (sidecar,) = (c for c in HOST1_NETWORKS.containers if c.name == "sidecar")
    others = [c for c in HOST1_NETWORKS.containers if c is not sidecar]
    its = build_host_tree(replace(HOST1_NETWORKS, containers=(*others, replace(sidecar, name="zz"))))
    assert [e.holder for e in find_network(its, "overweave").endpoints] == [
        "overweave-anchor-overweave-host1",
        "web",
    ]
    assert [m.name for m in its.find_sandbox(WEB).members] == ["web", "zz"]


def test_network_namespace_lists_stopped_sidecar_apart_from_running_containers():
    containers = [
        replace(c, running=False, pid=0, key="") if c.name == "sidecar" else c
        for c in HOST1_NETWORKS.containers
    ]
    web = build_host_tree(replace(HOST1_NETWORKS, containers=tuple(containers))).find_sandbox(WEB)
    assert ([m.name for m in web.members], web.waiting) == (["web"], ("sidecar",))


def test_macvlan_endpoint_shows_parent_and_needs_no_bridge():
    eth0 = HOST1_NETWORKS.host_namespace.link("eth0")

    def macvlan(link):
        return replace(link, kind="macvlan", peer=eth0.index) if link.name == "eth1" else link

    shop = next(n for n in HOST1_NETWORKS.networks if n.fact.name == "shop")
    others = tuple(n for n in HOST1_NETWORKS.networks if n.fact.name != "shop")
    lan = replace(shop, fact=replace(shop.fact, driver="macvlan"))
    its = build_host_tree(replace_links(replace(HOST1_NETWORKS, networks=(*others, lan)), DB, macvlan))
    db = find_endpoint(its, "shop", "db")
    assert (db.interface.kind, db.parent, db.port, db.wrong) == ("macvlan", "eth0", None, ())
    assert (find_network(its, "shop").bridges, find_network(its, "shop").wrong) == ((), ())


def drop_links(*names):
    return lambda link: None if link.name in names else link


def change_link(name, **changes):
    return lambda link: replace(link, **changes) if link.name == name else link


@pytest.mark.parametrize(
    ("space", "change", "seen"),
    [
        (OVERLAY, drop_links("veth1"), "eth0 of web: its other end is not where br0 is"),
        (
            OVERLAY,
            change_link("veth1", master=""),
            "veth1, the other end of eth0 of web, is in no bridge, not in br0",
        ),
        (OVERLAY, change_link("veth1", up=False), "veth1, the other end of eth0 of web, is down"),
        (OVERLAY, drop_links("vxlan0"), "there is no vxlan device in namespace 1-9df9a7e162"),
        (OVERLAY, change_link("vxlan0", up=False), "vxlan0 is down"),
        (OVERLAY, change_link("vxlan0", master=""), "vxlan0 is in no bridge"),
        (OVERLAY, drop_links("br0"), "there is no bridge in namespace 1-9df9a7e162"),
        (OVERLAY, change_link("br0", up=False), "br0 is down"),
        (WEB, change_link("eth0", up=False), "eth0 of web is down"),
        (
            WEB,
            change_link("eth0", mac="", addresses=()),
            "no interface in the sandbox of web has 10.211.0.5/16",
        ),
        (HOST_NAMESPACE, drop_links("docker0"), "there is no bridge docker0"),
        (HOST_NAMESPACE, drop_links("br-8c9a62ccc699"), "there is no bridge br-8c9a62ccc699"),
    ],
)
def test_each_missing_down_or_unbridged_interface_is_reported_exactly_once(space, change, seen):
    assert build_host_tree(replace_links(HOST1_NETWORKS, space, change)).wrong == (seen,)


def test_bridge_veth_whose_peer_is_in_no_container_namespace_is_reported():
    stray = replace(
        HOST1_NETWORKS.host_namespace.link("docker0"),
        name="veth9",
        index=900,
        peer=901,
        kind="veth",
        master="docker0",
    )
    own = HOST1_NETWORKS.host_namespace
    its = build_host_tree(
        replace(
            HOST1_NETWORKS,
            namespaces={**HOST1_NETWORKS.namespaces, HOST_NAMESPACE: replace(own, links=(*own.links, stray))},
        )
    )
    assert its.wrong == ("veth9 is in docker0, and no sandbox has its other end",)


def test_missing_and_orphaned_container_network_namespaces_are_reported():
    spaces = {n: s for n, s in HOST1_NETWORKS.namespaces.items() if n != WEB}
    assert build_host_tree(replace(HOST1_NETWORKS, namespaces=spaces)).wrong == (
        "veth1 is in br0, and no sandbox has its other end",
        "the sandbox of web is missing",
        "veth28c63a7 is in docker_gwbridge, and no sandbox has its other end",
        "the sandbox of web is missing",
    )
    left = replace(
        HOST1_NETWORKS.namespaces[WEB], name="0123456789ab", links=HOST1_NETWORKS.namespaces[WEB].links[:1]
    )
    its = build_host_tree(
        replace(
            HOST1_NETWORKS,
            namespaces={**HOST1_NETWORKS.namespaces, "0123456789ab": left, "ingress_sbox": left},
        )
    )
    assert its.wrong == ("sandbox 0123456789ab: no container that runs has it",)
    assert its.find_sandbox("ingress_sbox").members == ()


def test_container_process_outside_its_network_namespace_is_reported():
    its = build_host_tree(replace(HOST1_NETWORKS, inodes={**HOST1_NETWORKS.inodes, 1465: 1}))
    assert its.wrong == ("web (pid 1465) is not in its sandbox 46af1713ddd3",)


def test_overlay_namespace_that_is_not_found_is_a_fault_only_if_no_container_has_an_interface():
    spaces = {n: s for n, s in HOST1_NETWORKS.namespaces.items() if n != OVERLAY}
    found = build_fleet_overview(replace(HOST1_NETWORKS, namespaces=spaces))
    its = find_network(found.trees[0], "overweave")
    assert (its.wrong, its.namespace, its.bridges, its.vxlans) == ((), "", (), ())
    assert found.notes[-1].startswith("host1: Overweave does not find the namespace of network overweave")

    cut_off = {n: replace(s, links=s.links[:1]) for n, s in spaces.items()}
    its = find_network(build_host_tree(replace(HOST1_NETWORKS, namespaces=cut_off)), "overweave")
    assert its.wrong == ("there is no network namespace of overweave here",)


def test_orphan_endpoint_is_reported():
    shop = next(n for n in HOST1_NETWORKS.networks if n.fact.name == "shop")
    left = replace(shop.plugs[0], id="f" * 64, holder="", name="ghost")
    networks = tuple(replace(n, plugs=(*n.plugs, left)) if n is shop else n for n in HOST1_NETWORKS.networks)
    found = build_fleet_overview(replace(HOST1_NETWORKS, networks=networks))
    assert found.wrong == (("host1", "endpoint ffffffffffff (ghost): no container has it"),)


def test_tree_shows_swarm_load_balancer_and_ingress_sandboxes():
    its = build_host_tree(gather_captured_networks("swarm1"))
    told = {
        (network.name, e.holder, e.sandbox, e.interface.name, e.port.master)
        for network in its.networks
        for e in network.endpoints
        if not its.find_sandbox(e.sandbox).members
    }
    assert told == {
        ("blue", "lb-blue", "lb_qh8275i11", "eth0", "br0"),
        ("green", "lb-green", "lb_6obmoyzeh", "eth0", "br0"),
        ("ingress", "ingress-sbox", "ingress_sbox", "eth0", "br0"),
        ("docker_gwbridge", "ingress-sbox", "ingress_sbox", "eth1", "docker_gwbridge"),
    }


def test_ingress_sandbox_is_matched_to_endpoint_by_mac():
    """The endpoints of a swarm's ingress belong to no container."""
    web, gateway = (
        HOST1_NETWORKS.namespaces[WEB],
        next(n for n in HOST1_NETWORKS.networks if n.fact.name == "docker_gwbridge"),
    )
    plugs = tuple(replace(p, holder="ingress-sbox") if p.name.endswith(WEB) else p for p in gateway.plugs)
    networks = tuple(replace(n, plugs=plugs) if n is gateway else n for n in HOST1_NETWORKS.networks)
    spaces = {**HOST1_NETWORKS.namespaces, "ingress_sbox": web}
    del spaces[WEB]
    found = find_endpoint(
        build_host_tree(replace(HOST1_NETWORKS, networks=networks, namespaces=spaces)),
        "docker_gwbridge",
        "ingress-sbox",
    )
    assert (found.sandbox, found.interface.name, found.wrong) == ("ingress_sbox", "eth1", ())
