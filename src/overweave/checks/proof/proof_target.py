"""Describes the network that a proof tests: its containers on each host, and what must be unreachable from
it."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import field, replace
from ipaddress import IPv4Interface

from overweave.core.errors import FleetError, Refused, UsageError, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED
from overweave.core.printable import to_safe_line
from overweave.core.protocols import EngineReader
from overweave.fleet.interface.data_path import Transport
from overweave.fleet.interface.lookup import backend_of, describe_control_plane, find_data_path
from overweave.fleet.session import Session
from overweave.network.engines.dead_engine import get_fatal_log_line
from overweave.network.engines.images import choose_probe_image
from overweave.network.planning.anchor import find_running_anchors
from overweave.network.planning.network import compute_container_mtu, compute_needed_underlay_mtu
from overweave.network.underlay.addresses import (
    choose_advertise_addresses,
    get_vxlan_port,
    require_advertise_addresses,
)
from overweave.remote.facts.base.parsing import require_text
from overweave.remote.facts.docker.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.installed.tunnel import INTERFACE

from .choice import OVERLAY_ONLY, Choice
from .cleartext_capture import ExpectedEncryption

MAX_ISOLATION_TARGETS = 5
"""How many other networks the check of isolation tries to reach, and how many containers on each."""


@frozen
class ProofTarget:
    """The network under a connectivity test, and what the test needs to know about it.

    - ``mtu``: the containers' MTU; the smallest, if their engines differ in it.
    - ``vteps``: each host's advertised address.
    - ``images``: by host, the image for a probe container, used where there is no anchor container.
    - ``busybox``: the image that checks pairs of hosts without Python.
    - ``anchors``: by host, the name of its idle anchor container on the network.
    - ``avoid``: the addresses that must not answer from the network, by name.
    - ``underlay_mtu``: the MTU that the hosts' own network needs for ``mtu``; 0 where that is not measured.
    - ``encryption``: the expected encryption; None if the network is not meant to be encrypted, or if that is
      not to be checked.
    - ``closed``: the drained and paused hosts, from `Backend.drained`.
    - ``transport``: how packets travel between the hosts.
    - ``vnis``: the network's VNIs, as far as the engine tells them.
    - ``versions``: by host, its version of Docker.
    """

    network: str
    network_id: str
    mtu: int
    vteps: Mapping[str, str]
    images: Mapping[str, str]
    busybox: str
    anchors: Mapping[str, str] = field(default_factory=dict)
    avoid: Mapping[str, str] = field(default_factory=dict)
    underlay_mtu: int = 0
    encryption: ExpectedEncryption | None = None
    closed: Mapping[str, str] = field(default_factory=dict)
    transport: Transport = field(default_factory=Transport)
    vnis: tuple[int, ...] = ()
    versions: Mapping[str, str] = field(default_factory=dict)

    @property
    def is_foreign(self) -> bool:
        """Whether the network was created by something other than a deployment."""
        return not self.anchors

    @property
    def has_vxlan(self) -> bool:
        """Whether the network carries packets between hosts in VXLAN."""
        return self.transport.has_vxlan


def require_two_hosts(session: Session, names: Sequence[str] | None = None, host_qualifier: str = "") -> None:
    """Raise an error unless there are at least two hosts, which a connectivity test needs.

    ``names`` are the hosts to count; by default, all hosts. ``host_qualifier`` is a phrase that describes
    them in the message. If hosts were skipped as unreachable, their errors are raised; otherwise
    `UsageError`.
    """
    names = session.fleet.names if names is None else names
    if len(names) > 1:
        return
    hosts_text = (
        f"{names[0]} is the only one {host_qualifier}here" if names else f"no host {host_qualifier}is here"
    )
    if session.not_asked:
        unreachable_errors = tuple(session.not_asked.errors.values())
        error = unreachable_errors[0] if len(unreachable_errors) == 1 else FleetError(unreachable_errors)
        error.also.append(f"a proof needs two hosts, and {hosts_text} that answers")
        raise error
    raise UsageError(
        f"a proof needs two hosts, and {hosts_text}", hint="name more hosts, as in -H host1,host2"
    )


def refuse_without_network(session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY) -> None:
    """Raise `Refused` if the connectivity test can't run: the network is missing, or a test container can't
    start."""
    find_proof_target(session, facts, choice)


def find_proof_target(session: Session, facts: FleetFacts, choice: Choice) -> ProofTarget:
    """Collect what the connectivity test needs to know about the fleet's network: its MTU, addresses and
    containers.

    Raises `Refused` if there is no such network, or if a container that the test needs can't start.
    """
    fleet, backend = session.fleet, backend_of(facts.fleet)
    advertise = require_advertise_addresses(facts)
    networks = _find_network_by_host(facts, fleet.names, fleet.network.name)
    missing = [name for name, network in networks.items() if network is None]
    down = [name for name in missing if not facts.hosts[name].running]
    if down:
        raise Refused(
            f"the engine is down on {', '.join(down)}"
            + "".join(
                f"\n  {n} died with `{line}`" for n in down if (line := get_fatal_log_line(facts.hosts[n]))
            ),
            hint="`overweave doctor` says why; to prove the other hosts, name them with -H",
        )
    network_fact = networks[fleet.store_host.name]
    if (
        missing
        and describe_control_plane(facts).hides_networks
        and any(facts.hosts[name].uses_store for name in missing)
    ):
        raise Refused(
            f"{describe_control_plane(facts).down}, and engines show no overlay network without it: "
            f"{', '.join(missing)}",
            hint="`overweave status` shows the store; `overweave deploy-overlay` starts it; running "
            "containers go on",
        )
    if missing or network_fact is None:
        hint = (
            describe_control_plane(facts).missing_network_hint
            or "`overweave deploy-overlay` makes it; --network NAME proves another"
        )
        raise Refused(f"there is no overlay network {fleet.network.name} on {', '.join(missing)}", hint=hint)
    anchors = find_running_anchors(facts)
    drained_hosts = backend.drained(facts)
    hosts_needing_probe = [
        name for name in fleet.names if name not in drained_hosts and (choice.fresh or name not in anchors)
    ]
    raise_refusals(backend.refuse_containers(facts, hosts_needing_probe))
    transport = find_data_path(network_fact).find_transport(
        (facts.hosts[name] for name in fleet.names), network_fact.name
    )
    # The containers of an internal bridge do reach their own host.
    avoids_hosts = network_fact.internal and network_fact.driver == "overlay"
    return ProofTarget(
        network=fleet.network.name,
        network_id=network_fact.id,
        mtu=compute_container_mtu(network_fact, facts),
        underlay_mtu=compute_needed_underlay_mtu(network_fact, facts),
        vteps={name: a.address for name, a in advertise.items()} | backend.routers(facts),
        closed=drained_hosts,
        images={name: choose_probe_image(fleet, facts.hosts[name]) for name in fleet.names},
        busybox=fleet.images.busybox,
        anchors=anchors,
        avoid={f"the host {name}": a.address for name, a in advertise.items() if avoids_hosts},
        encryption=_get_expected_encryption(facts, network_fact, transport) if choice.clear else None,
        transport=transport,
        vnis=network_fact.vnis,
        versions={name: engine.version for name, engine in facts.engines.items()},
    )


def _get_expected_encryption(
    facts: FleetFacts, network: NetworkFact, transport: Transport
) -> ExpectedEncryption | None:
    """Return how the network's traffic should be encrypted, by WireGuard or ESP, or None if it is not meant
    to be."""
    if tunnel := facts.fleet.tunnel:
        outside = {name: _list_addresses_outside_tunnel(facts.hosts[name]) for name in facts.fleet.names}
        return ExpectedEncryption(outside, get_vxlan_port(facts), tunnel.port, INTERFACE, transport.ranges)
    if ENCRYPTED not in network.options:
        return None
    advertise, _ = choose_advertise_addresses(facts)
    return ExpectedEncryption({name: (a.address,) for name, a in advertise.items()}, get_vxlan_port(facts))


def _list_addresses_outside_tunnel(host: HostFacts) -> tuple[str, ...]:
    """Return a host's IPv4 addresses, except those on Docker's interfaces and on the WireGuard tunnel."""
    outer_interfaces = (i for i in host.interfaces.all if not i.is_dockers and i.name != INTERFACE)
    return tuple(str(address.ip) for interface in outer_interfaces for address in interface.addresses)


def add_isolation_targets(
    session: Session, facts: FleetFacts, places: Sequence[ProofTarget]
) -> list[ProofTarget]:
    """Return the networks, each with a few containers of other networks that it must not reach."""

    def list_other_networks(host: str, tested: str) -> list[str]:
        names = [n.name for n in facts.hosts[host].networks if n.spans_hosts and n.name != tested]
        return sorted(names[:MAX_ISOLATION_TARGETS])

    def inspect_networks(host: str) -> dict[str, dict[str, str]]:
        names = {name for place in places for name in list_other_networks(host, place.network)}
        return {name: _list_container_addresses(session.hosts[host].engine, name) for name in sorted(names)}

    def add_targets(place: ProofTarget) -> ProofTarget:
        targets: dict[str, str] = {}
        for host, by_network in found.items():
            on_host = (
                item
                for other in list_other_networks(host, place.network)
                for item in by_network[other].items()
            )
            # Every host may show the containers of a network that all of them have.
            targets |= {name: address for name, address in on_host if address not in targets.values()}
        return replace(place, avoid={**targets, **place.avoid})

    found = session.each(session.fleet.names, inspect_networks).all()
    return list(map(add_targets, places))


def _list_container_addresses(engine: EngineReader, network: str) -> dict[str, str]:
    """Return the addresses of a few containers on a network, keyed by a description."""
    addresses = {}
    for container in list((engine.network(network).get("Containers") or {}).values())[:MAX_ISOLATION_TARGETS]:
        with contextlib.suppress(ValueError, AttributeError):
            address = str(IPv4Interface(require_text(container.get("IPv4Address"))).ip)
            addresses[f"{to_safe_line(container.get('Name'), 60)} on {network}"] = address
    return addresses


def _find_network_by_host(
    facts: FleetFacts, hosts: Sequence[str], name: str
) -> dict[str, NetworkFact | None]:
    """Return the named network as each host has it.

    A swarm worker lists a network only while something there uses it, so it gets what a manager lists.
    """
    named = {host: facts.hosts[host].network(name) for host in hosts}
    networks = {host: n if n and n.spans_hosts else None for host, n in named.items()}
    members = [host for host in hosts if facts.hosts[host].member.node in facts.nodes]
    swarm_network = next((n for host in members if (n := networks[host]) and n.scope == "swarm"), None)
    return networks | {host: networks[host] or swarm_network for host in members}
