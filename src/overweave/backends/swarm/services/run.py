"""`overweave prove-services`: start services on all nodes of a swarm, call them from every host, and remove
them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from overweave.agent.probe import replicas
from overweave.backends.swarm import ingress
from overweave.checks.gather import gather_facts
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof import proof_target
from overweave.checks.validate import provide_images_temporarily
from overweave.core.errors import Refused, raise_refusals
from overweave.core.findings import findings_to_refusals
from overweave.core.waiting import holds_within
from overweave.fleet.session import Session
from overweave.network.engines import python
from overweave.network.engines.images import make_busybox_step, make_image_step
from overweave.network.planning.anchor import find_running_anchors
from overweave.remote.facts.fleet import FleetFacts

from . import callers, causes, large_response, probe
from .causes import PublishedHostPort
from .matrix import MESH_PORT, NEEDS_IPVS, ServiceProof
from .site import SwarmSite, build_swarm_site


def prove_temporary_services(session: Session) -> ServiceProof:
    """Start temporary swarm services, and test that every host reaches a replica on every host. Nodes that
    accept no tasks are skipped.

    Raises `UsageError` for a single host, and `Refused` if there is no swarm, no overlay network, or no
    container of Overweave on it.
    """
    proof_target.require_two_hosts(session)
    facts = _gather_without_former_ingress(session)
    fleet = session.fleet
    started = session.clock.monotonic()
    site = build_swarm_site(facts)
    nodes = {node: name for node, name in site.nodes.items() if name not in site.closed}
    if not nodes:
        why, fix = next(iter(site.closed.values()))
        raise Refused(why, hint=fix)
    containers = find_running_anchors(facts)
    networks = {n.id for name in nodes.values() if (n := facts.hosts[name].network(fleet.network.name))}
    lacking = [name for name in nodes.values() if name not in containers]
    if lacking or len(networks) != 1:
        host_list = ", ".join(lacking or fleet.names)
        raise Refused(
            f"Overweave has no container on the network {fleet.network.name} on {host_list}",
            hint="run `overweave deploy-overlay`, which creates the network and a container on every host",
        )
    (network,) = networks
    proof = _run_and_call_services(session, site, nodes, network, mesh=bool(ingress.find_ingress_ids(facts)))
    return replace(proof, seconds=session.clock.monotonic() - started)


def _gather_without_former_ingress(session: Session) -> FleetFacts:
    """Gather the fleet's state, repeating until all Docker engines have dropped any ingress network that
    was deleted from the swarm.

    Raises `Refused` if an engine keeps one, because the test services' replicas would never run there.
    """
    latest: list[FleetFacts] = []

    def is_former_ingress_gone() -> bool:
        latest[:] = [gather_facts(session)]
        return not ingress.check_leftover_ingress(latest[0])

    holds_within(ingress.INGRESS_REMOVAL_SECONDS, is_former_ingress_gone, session.clock, interval=1)
    raise_refusals(findings_to_refusals(ingress.check_leftover_ingress(latest[0])))
    return latest[0]


def _run_and_call_services(
    session: Session, site: SwarmSite, nodes: Mapping[str, str], network: str, *, mesh: bool
) -> ServiceProof:
    """Start the test services on ``nodes``, call them from each host, and remove them. ``mesh``: the swarm
    has an ingress network."""
    fleet, hosts = session.fleet, tuple(nodes.values())
    anchors = {host: name for host, name in find_running_anchors(site.facts).items() if host in hosts}
    without_python = [name for name in python.list_hosts_without_python(site.facts) if name in hosts]
    images = [
        make_busybox_step(fleet, host, without_python)
        if without_python
        else make_image_step(fleet, host, fleet.images.probe, "the services run it")
        for host in hosts
    ]
    excluded_nodes, busybox = site.list_other_nodes(hosts), bool(without_python)
    with (
        provide_images_temporarily(session, site.facts, images),
        probe.run_probe_services(
            session, site.manager, nodes, network, mesh=mesh, excluded_nodes=excluded_nodes, busybox=busybox
        ) as running,
        callers.run_busybox_callers(session, anchors)
        if busybox
        else callers.run_agent_callers(session, nodes, anchors, running.replicas) as call,
    ):
        session.progress("", f"calling the services from {len(nodes)} hosts")
        checks = probe.check_all_paths(session, site, running, call)
        answers: dict[str, Verdict] = dict.fromkeys(hosts, large_response.SKIPPED_MESH_FAILS)
        if all(host_checks[MESH_PORT].ok for host_checks in checks.values()):
            answers = large_response.fetch_from_all_hosts(
                session, site, hosts, large_response.HttpPage(running.large), times=2
            )
        proof = ServiceProof(
            fleet.network.name,
            fleet.names,
            checks,
            without_ingress=not mesh,
            large=answers,
            left_out={name: "; ".join(why) for name, why in site.closed.items()},
        )
        # Now, while the firewalls have the engines' rules for these ports.
        return _add_failure_causes(session, site, running, proof) if proof.red else proof


def _add_failure_causes(
    session: Session, site: SwarmSite, running: probe.ProbeServices, proof: ServiceProof
) -> ServiceProof:
    """Return the test results with likely causes of their failures added: missing IPVS and blocking firewall
    rules."""
    mesh = [PublishedHostPort(port) for port in (running.mesh, running.large) if port]
    ports = {host: [PublishedHostPort(port, replicas.PORT), *mesh] for host, port in running.ports.items()}
    no_ipvs_hosts = (
        causes.find_hosts_without_ipvs(session, site)
        if any(kind in NEEDS_IPVS for _, kind in proof.red)
        else ()
    )
    return replace(
        proof,
        without_ipvs=no_ipvs_hosts,
        dropped=causes.describe_blocking_rules(session, site, ports, no_ipvs_hosts),
    )
