"""A place on every host from which to call the services of a network.

The network namespace of any container on it will do. A host without one gets the replica of a temporary
service, because a plain container can't join a network that is not attachable.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping
from secrets import token_hex

from overweave.agent.model.addresses import HOLD_LABEL
from overweave.agent.model.labels import PROBE_LABEL
from overweave.checks.probing.syn_probes import Netns
from overweave.checks.validate import provide_images_temporarily
from overweave.core.protocols import call_ignoring_404
from overweave.core.waiting import holds_within
from overweave.fleet.session import Session
from overweave.network.engines.images import make_image_step
from overweave.remote.facts.docker import containers
from overweave.remote.facts.swarm import services

from . import temporary
from .site import SwarmSite

ClientNamespaces = Mapping[str, Mapping[str, Netns | str]]
"""The network namespace to call from, or the reason why there is none, by network id and host."""


@contextlib.contextmanager
def provide_clients(
    session: Session, site: SwarmSite, networks: Mapping[str, str]
) -> Iterator[ClientNamespaces]:
    """Yield, for each network and host, a container's network namespace from which to call services.

    Hosts without such a container get a replica of a temporary service. ``networks`` maps ids to names.
    Raises `EngineError` if the manager refuses a service.
    """
    clients = {id_: _find_existing_clients(session, site, id_, name) for id_, name in networks.items()}
    lacking = {
        id_: hosts for id_, per_host in clients.items() if (hosts := [h for h in per_host if not per_host[h]])
    }
    run_id, image = token_hex(4), session.fleet.images.probe
    bodies = [
        temporary.build_service_spec(
            f"overweave-probe-{run_id}-{n}", image, id_, run_id, excluded_nodes=site.list_other_nodes(hosts)
        )
        for n, (id_, hosts) in enumerate(lacking.items())
    ]
    steps = (
        make_image_step(session.fleet, h, image, "its client runs it")
        for per_host in lacking.values()
        for h in per_host
    )
    # A node pulls by itself, and if that fails, the other hosts are still checked.
    images = [step for step in steps if not step.pulls]
    with (
        provide_images_temporarily(session, site.facts, images),
        temporary.run_services(session, site.manager, bodies, run_id) as ids,
    ):
        for service, (id_, hosts) in zip(ids, lacking.items(), strict=True):
            session.progress("", f"starting a client on {networks[id_]} on {', '.join(hosts)}")
            clients[id_] |= _await_started_clients(session, site, service, id_, hosts)
        yield clients


def _find_existing_clients(
    session: Session, site: SwarmSite, network_id: str, network: str
) -> dict[str, Netns | str]:
    """Return, by host, the network namespace of a running container on the network.

    A host without such a container gets a string: why the swarm can't start one there, or "" if it can.
    """

    def find_namespace(host: str) -> Netns | str:
        """Return the network namespace of the host's oldest running container on the network.

        Without such a container, return why the host accepts no swarm tasks, or "" if it does accept them.
        """
        # The oldest first: it is the least likely to end meanwhile.
        for container in reversed(site.facts.hosts[host].containers):
            is_usable = (
                container.running
                and network in container.networks
                and {PROBE_LABEL, HOLD_LABEL}.isdisjoint(container.labels)
            )
            if is_usable and (namespace := _find_container_netns(session, host, container.name, network_id)):
                return namespace
        return "; ".join(site.closed.get(host, ()))

    return session.each(session.fleet.names, find_namespace).all()


def _find_container_netns(session: Session, host: str, container: str, network_id: str) -> Netns | None:
    fact = call_ignoring_404(containers.inspect_container, session.hosts[host].engine, host, container)
    return Netns(host, fact.sandbox) if fact and fact.pid and fact.endpoint(network_id) else None


def _await_started_clients(
    session: Session, site: SwarmSite, service: str, network_id: str, hosts: Collection[str]
) -> dict[str, Netns | str]:
    """Wait for a temporary service's tasks, and return each host's client namespace or why it has none."""
    scheduled_hosts: set[str] = set()
    task_by_host: dict[str, services.ServiceTask] = {}

    def have_tasks_settled() -> bool:
        """Return whether each host's task has either started or failed."""
        nonlocal task_by_host
        tasks = services.inspect_service(session.hosts[site.manager].engine, service).tasks
        task_by_host = {site.nodes.get(task.node, ""): task for task in tasks}
        scheduled_hosts.update(task_by_host)
        # A task that has failed is no longer listed.
        return all(
            host in scheduled_hosts and not (host in task_by_host and task_by_host[host].waits)
            for host in hosts
        )

    def find_client(host: str) -> Netns | str:
        """Return the network namespace of the temporary task on this host, or why there is none."""
        task = task_by_host.get(host)
        if task and task.waits:
            return (
                f"the client there is still '{task.waits}' after {temporary.REPLICA_START_SECONDS:g} s: "
                "run it again, or `overweave doctor` to see whether the network is full"
            )
        namespace = _find_container_netns(session, host, task.container, network_id) if task else None
        return namespace or (
            f"no client started there: the host needs the image {session.fleet.images.probe}, and the "
            "network two free addresses"
        )

    holds_within(temporary.REPLICA_START_SECONDS, have_tasks_settled, session.clock)
    return session.each(hosts, find_client).all()
