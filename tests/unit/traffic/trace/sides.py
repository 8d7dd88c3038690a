"""Builders for the facts of two healthy hosts, each with one container on an overlay."""

from __future__ import annotations

from dataclasses import replace

from overweave.remote.facts.docker.containers import ContainerEndpoint, ContainerFact
from overweave.remote.facts.net.namespaces import FdbEntry, Link, Namespace, NamespaceRoute, Neighbour
from overweave.traffic.trace.ends import PathEnd
from overweave.traffic.trace.facts import PathHost, RouteTo
from overweave.traffic.trace.model import TracedNetwork

ID = "df8f31cc76dead81670f9d98fe92fcdff1f7eb4d9c5ee23d09d1ab8c6636401f"
OVERLAY = TracedNetwork("overweave", ID, "overlay")
HOSTS_BY_ADDRESS = {"10.0.0.1": "host1", "10.0.0.2": "host2", "10.0.0.3": "host3"}


def mac(n):
    return f"02:42:0a:d3:00:{n:02x}"


def make_link(name, index, kind="veth", **overrides):
    default = Link(
        name=name,
        index=index,
        kind=kind,
        mac=f"aa:00:00:00:00:{index:02x}",
        mtu=1450,
        up=True,
        carrier=True,
        master="",
        peer=0,
        vni=0,
        port=0,
        local="",
        addresses=(),
        sent=0,
        received=0,
    )
    return replace(default, **overrides)


def make_namespace(name, inode, links, neighbours=(), forwarding=(), routes=()):
    return Namespace(name, inode, tuple(links), tuple(neighbours), tuple(forwarding), tuple(routes))


def make_container(n, **overrides):
    default = ContainerFact(
        host=f"host{n}",
        name={1: "web", 2: "db"}[n],
        id=f"{n}" * 64,
        image="busybox",
        running=True,
        pid=100 + n,
        mode="overweave",
        endpoints=(ContainerEndpoint("overweave", ID, f"e{n}" * 16, f"10.211.0.{n}", 16, mac(n), ""),),
    )
    return replace(default, **overrides)


def make_sandbox(n):
    eth = make_link("eth0", 15, mac=mac(n), peer=16, addresses=(f"10.211.0.{n}/16",))
    routes = [
        NamespaceRoute("default", "172.18.0.1", "eth1", ""),
        NamespaceRoute("10.211.0.0/16", "", "eth0", f"10.211.0.{n}"),
    ]
    return make_namespace(f"/proc/{100 + n}/ns/net", 1000 + n, [make_link("lo", 1, ""), eth], routes=routes)


def make_overlay_namespace(n):
    other = 3 - n
    links = [
        make_link("br0", 2, "bridge", addresses=("10.211.0.254/16",)),
        make_link("vxlan0", 5, "vxlan", master="br0", vni=256, port=4789),
        # Of another container: indexes are counted in each namespace, and repeat.
        make_link("veth1", 14, peer=15, master="br0"),
        make_link("veth2", 16, peer=15, master="br0"),
    ]
    return make_namespace(
        f"{n}-df8f31cc76",
        2000 + n,
        links,
        [Neighbour(f"10.211.0.{other}", mac(other), "vxlan0", True)],
        [FdbEntry(mac(other), "vxlan0", f"10.0.0.{other}", True)],
    )


def make_host_namespace(n):
    eth = make_link("eth0", 2, "", mtu=1500, addresses=(f"10.0.0.{n}/24",))
    return make_namespace("host", 3000 + n, [make_link("lo", 1, ""), eth])


def make_side(n, **overrides):
    """Return the facts that a trace gathers on host number ``n``."""
    other = f"10.0.0.{3 - n}"
    default = PathHost(
        host=f"host{n}",
        own=make_host_namespace(n),
        overlay=make_overlay_namespace(n),
        sandboxes={f"{n}" * 64: make_sandbox(n)},
        vtep=f"10.0.0.{n}",
        routes={other: RouteTo("eth0", "", f"10.0.0.{n}")},
        listens=frozenset({4789}),
    )
    return replace(default, **overrides)


def make_trace_end(n, host_side=None, **overrides):
    container_fact = make_container(n, **overrides)
    return PathEnd(container_fact, container_fact.endpoints[0], host_side or make_side(n))


def with_link(namespace, name, /, **more):
    """Return a copy of the namespace with one link changed."""
    links = tuple(replace(x, **more) if x.name == name else x for x in namespace.links)
    return replace(namespace, links=links)


def without_link(namespace, name):
    return replace(namespace, links=tuple(x for x in namespace.links if x.name != name))
