"""`fab prove-services`: start services on all nodes of a swarm, call them from every host, and remove
them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.backends.swarm import ingress
from overweave.core.errors import Refused, refuse
from overweave.core.findings import refusals
from overweave.core.waiting import holds_within
from overweave.overlay import python
from overweave.overlay.gather import gather_facts
from overweave.overlay.image_sources import lent
from overweave.overlay.images import busybox_for, provide
from overweave.overlay.proof import place
from overweave.overlay.proof.matrix import Verdict
from overweave.overlay.session import Session
from overweave.remote.facts.fleet import FleetFacts

from . import callers, causes, large, probe
from .causes import Published
from .matrix import MESH_PORT, NEEDS_IPVS, ServiceProof
from .site import Site, site_of


def prove(session: Session) -> ServiceProof:
    """Prove services of the swarm, from every host to a replica on every host. Goes on without hosts where
    the swarm starts nothing.

    Raises `UsageError` for a single host, and `Refused` if there is no swarm, no overlay network, or no
    container of Overweave on it.
    """
    place.refuse_one(session)
    facts = _gather_without_former_ingress(session)
    fleet = session.fleet
    started = session.clock.monotonic()
    site = site_of(facts)
    nodes = {node: name for node, name in site.nodes.items() if name not in site.closed}
    if not nodes:
        why, fix = next(iter(site.closed.values()))
        raise Refused(why, hint=fix)
    containers = place.running_anchors(facts)
    networks = {n.id for name in nodes.values() if (n := facts.hosts[name].network(fleet.network.name))}
    lacking = [name for name in nodes.values() if name not in containers]
    if lacking or len(networks) != 1:
        where = ", ".join(lacking or fleet.names)
        raise Refused(
            f"Overweave has no container on the network {fleet.network.name} on {where}",
            hint="run `fab deploy-overlay`, which creates the network and a container on every host",
        )
    (network,) = networks
    proof = _call(session, site, nodes, network, mesh=bool(ingress.current(facts)))
    return replace(proof, seconds=session.clock.monotonic() - started)


def _gather_without_former_ingress(session: Session) -> FleetFacts:
    """Raises `Refused` if engines keep a removed ingress network: their replicas would never run."""
    latest: list[FleetFacts] = []

    def followed() -> bool:
        latest[:] = [gather_facts(session)]
        return not ingress.left_over(latest[0])

    holds_within(ingress.SECONDS, followed, session.clock, interval=1)
    refuse(refusals(ingress.left_over(latest[0])))
    return latest[0]


def _call(
    session: Session, site: Site, nodes: Mapping[str, str], network: str, *, mesh: bool
) -> ServiceProof:
    fleet, hosts = session.fleet, tuple(nodes.values())
    anchors = {host: name for host, name in place.running_anchors(site.facts).items() if host in hosts}
    without_python = [name for name in python.lacking(site.facts) if name in hosts]
    images = [
        busybox_for(fleet, host, without_python)
        if without_python
        else provide(fleet, host, fleet.images.probe, "the services run it")
        for host in hosts
    ]
    besides, busybox = site.besides(hosts), bool(without_python)
    with (
        lent(session, site.facts, images),
        probe.running(
            session, site.manager, nodes, network, mesh=mesh, besides=besides, busybox=busybox
        ) as running,
        callers.busyboxes(session, anchors)
        if busybox
        else callers.agents(session, nodes, anchors, running.replicas) as call,
    ):
        session.progress("", f"calling the services from {len(nodes)} hosts")
        checks = probe.ask(session, site, running, call)
        answers: dict[str, Verdict] = dict.fromkeys(hosts, large.AFTER_SMALL)
        if all(its[MESH_PORT].ok for its in checks.values()):
            answers = large.fetch_all(session, site, hosts, large.Page(running.large), times=2)
        proof = ServiceProof(
            fleet.network.name,
            fleet.names,
            checks,
            without_ingress=not mesh,
            large=answers,
            left_out={name: "; ".join(why) for name, why in site.closed.items()},
        )
        # Now, while the firewalls have the engines' rules for these ports.
        return _explained(session, site, running, proof) if proof.red else proof


def _explained(session: Session, site: Site, running: probe.Running, proof: ServiceProof) -> ServiceProof:
    mesh = [Published(port) for port in (running.mesh, running.large) if port]
    ports = {host: [Published(port, probe.PORT), *mesh] for host, port in running.ports.items()}
    without = causes.without_ipvs(session) if any(kind in NEEDS_IPVS for _, kind in proof.red) else ()
    return replace(proof, without_ipvs=without, dropped=causes.firewalls(session, site, ports, without))
