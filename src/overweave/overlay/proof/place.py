"""Where a proof takes place: the network, its containers on each host, and what must be out of reach."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import field
from ipaddress import IPv4Interface

from overweave.core.declared_networks import LABEL
from overweave.core.errors import FleetError, Refused, UsageError, refuse
from overweave.core.frozen import frozen
from overweave.core.model import ENCRYPTED
from overweave.core.printable import one_line
from overweave.overlay import anchor
from overweave.overlay.addresses import addresses, known_addresses, vxlan_port
from overweave.overlay.dead_engine import last_words
from overweave.overlay.images import probe_image
from overweave.overlay.interface.data_path import Transport
from overweave.overlay.interface.lookup import (
    backend_of,
    find_data_path,
)
from overweave.overlay.network import container_mtu, underlay_mtu
from overweave.overlay.session import Session
from overweave.remote.facts.engine import NetworkFact
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.facts.host import HostFacts
from overweave.remote.facts.parsing import text
from overweave.remote.facts.tunnel import INTERFACE

from .choice import OVERLAY_ONLY, Choice
from .watch import Encryption

OTHERS = 5
"""How many other networks the check of isolation tries to reach, and how many containers on each."""


@frozen
class Place:
    """A network, and what is needed to prove it.

    ``mtu`` in bytes is the containers', ``underlay_mtu`` what the underlay needs for it, 0 where that is not
    measured. ``vteps`` are the hosts' advertised addresses. ``anchors`` are the names of the anchor
    containers, by host; ``images`` are for probes where there are none, and ``busybox`` is for pairs without
    Python. ``avoid`` are addresses that must not answer from the network, by name. ``encryption``: None if
    the network is not said to be encrypted, or if nobody wants to know. ``closed``: see
    `Backend.drained`. ``transport`` says how its packets travel. ``listed``: `apply-networks` has
    created it."""

    network: str
    network_id: str
    mtu: int
    vteps: Mapping[str, str]
    images: Mapping[str, str]
    busybox: str
    anchors: Mapping[str, str] = field(default_factory=dict)
    avoid: Mapping[str, str] = field(default_factory=dict)
    underlay_mtu: int = 0
    encryption: Encryption | None = None
    closed: Mapping[str, str] = field(default_factory=dict)
    transport: Transport = field(default_factory=Transport)
    listed: bool = False

    @property
    def foreign(self) -> bool:
        """Whether no deployment has created the network."""
        return self.listed or not self.anchors

    @property
    def has_vxlan(self) -> bool:
        return self.transport.has_vxlan


def refuse_one(session: Session, names: Sequence[str] | None = None, of: str = "") -> None:
    """Refuse to prove a network on a single host. ``names`` are the hosts of the network, if not all; ``of``
    describes them. Raises why the other hosts don't answer, if that is the reason, else `UsageError`."""
    names = session.fleet.names if names is None else names
    if len(names) > 1:
        return
    which = f"{names[0]} is the only one {of}here" if names else f"no host {of}is here"
    if session.not_asked:
        silent = tuple(session.not_asked.errors.values())
        error = silent[0] if len(silent) == 1 else FleetError(silent)
        error.also.append(f"a proof needs two hosts, and {which} that answers")
        raise error
    raise UsageError(f"a proof needs two hosts, and {which}", hint="name more hosts, as in -H host1,host2")


def refuse_without_network(session: Session, facts: FleetFacts, choice: Choice = OVERLAY_ONLY) -> None:
    """Raises `Refused` if there is no network to prove, or if a container for the proof can't start."""
    find_place(session, facts, choice)


def find_place(session: Session, facts: FleetFacts, choice: Choice) -> Place:
    """The fleet's overlay as it can be proven now. Raises `Refused` if there is none, or if a container
    that the proof needs can't start."""
    fleet, backend = session.fleet, backend_of(facts.fleet)
    advertise = known_addresses(facts)
    networks = _network_by_host(facts, fleet.names, fleet.network.name)
    missing = [name for name, network in networks.items() if network is None]
    down = [name for name in missing if not facts.hosts[name].running]
    if down:
        raise Refused(
            f"the engine is down on {', '.join(down)}"
            + "".join(f"\n  {n} died with `{line}`" for n in down if (line := last_words(facts.hosts[n]))),
            hint="`fab doctor` says why; to prove the other hosts, name them with -H",
        )
    network_fact = networks[fleet.store_host.name]
    if missing and not facts.led_store and any(facts.hosts[name].uses_store for name in missing):
        raise Refused(
            f"the store {'has no leader' if facts.store else 'does not answer'}, and engines show no overlay "
            f"network without it: {', '.join(missing)}",
            hint="`fab status` shows the store; `fab deploy-overlay` starts it; running containers go on",
        )
    if missing or network_fact is None:
        hint = (
            backend.missing_network_hint(facts)
            or "`fab deploy-overlay` makes it; --network NAME proves another"
        )
        raise Refused(f"there is no overlay network {fleet.network.name} on {', '.join(missing)}", hint=hint)
    anchors = running_anchors(facts)
    closed = backend.drained(facts)
    starting = [name for name in fleet.names if name not in closed and (choice.fresh or name not in anchors)]
    refuse(backend.refuse_containers(facts, starting))
    transport = find_data_path(network_fact).find_transport(facts.hosts[name] for name in fleet.names)
    return Place(
        network=fleet.network.name,
        network_id=network_fact.id,
        mtu=container_mtu(network_fact),
        underlay_mtu=underlay_mtu(network_fact, (a.address for a in advertise.values())),
        vteps={name: a.address for name, a in advertise.items()} | backend.routers(facts),
        closed=closed,
        images={name: probe_image(fleet, facts.hosts[name]) for name in fleet.names},
        busybox=fleet.images.busybox,
        anchors=anchors,
        listed=LABEL in network_fact.labels,
        avoid=_other_addresses(session, facts, network_fact) if choice.isolation else {},
        encryption=_encryption(facts, network_fact, transport) if choice.clear else None,
        transport=transport,
    )


def _encryption(facts: FleetFacts, network: NetworkFact, transport: Transport) -> Encryption | None:
    if tunnel := facts.fleet.tunnel:
        outside = {name: _outside_tunnel(facts.hosts[name]) for name in facts.fleet.names}
        return Encryption(outside, vxlan_port(facts), tunnel.port, INTERFACE, transport.ranges)
    if ENCRYPTED not in network.options:
        return None
    advertise, _ = addresses(facts)
    return Encryption({name: (a.address,) for name, a in advertise.items()}, vxlan_port(facts))


def _outside_tunnel(host: HostFacts) -> tuple[str, ...]:
    others = (i for i in host.interfaces.all if not i.is_dockers and i.name != INTERFACE)
    return tuple(str(address.ip) for interface in others for address in interface.addresses)


def running_anchors(facts: FleetFacts) -> dict[str, str]:
    """The name of a running anchor container, by host."""
    existing = {
        name: anchor.existing_anchors(facts.fleet, facts.hosts[name].engine) for name in facts.fleet.names
    }
    return {
        name: c.name for name, containers in existing.items() for c in reversed([*containers]) if c.running
    }


def _other_addresses(session: Session, facts: FleetFacts, network: NetworkFact) -> dict[str, str]:
    """Addresses that must not answer from the network: some containers of each other overlay network, and
    the hosts' own where it is internal."""

    def of_host(host: str) -> dict[str, str]:
        networks = facts.hosts[host].networks
        others = [n.name for n in networks if n.driver == "overlay" and n.id != network.id][:OTHERS]
        by_container = {}
        for other in sorted(others):
            containers = session.hosts[host].engine.network(other).get("Containers") or {}
            for container in list(containers.values())[:OTHERS]:
                with contextlib.suppress(ValueError, AttributeError):
                    address = str(IPv4Interface(text(container.get("IPv4Address"))).ip)
                    by_container[f"{one_line(container.get('Name'), 60)} on {other}"] = address
        return by_container

    by_name: dict[str, str] = {}
    for addresses_ in session.each(session.fleet.names, of_host).all().values():
        # Every host may show the containers of a network that all of them have.
        by_name |= {name: address for name, address in addresses_.items() if address not in by_name.values()}
    if network.internal:
        advertise, _ = addresses(facts)
        by_name |= {f"the host {name}": a.address for name, a in advertise.items()}
    return by_name


def _network_by_host(facts: FleetFacts, hosts: Sequence[str], name: str) -> dict[str, NetworkFact | None]:
    """The network as each host has it. A worker of a swarm lists a network only while something there uses
    it, so it gets what a manager lists."""
    named = {host: facts.hosts[host].network(name) for host in hosts}
    networks = {host: n if n and n.spans_hosts else None for host, n in named.items()}
    members = [host for host in hosts if facts.hosts[host].member.node in facts.nodes]
    listed = next((n for host in members if (n := networks[host]) and n.scope == "swarm"), None)
    return networks | {host: networks[host] or listed for host in members}
