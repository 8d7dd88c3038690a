"""A place on every host from which to call the services of a network.

The network namespace of any container on it will do. A host without one gets the replica of a temporary
service, because a plain container can't join a network that is not attachable.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping
from secrets import token_hex

from overweave.core.model import PROBE_LABEL
from overweave.core.protocols import unless_gone
from overweave.core.waiting import holds_within
from overweave.overlay.image_sources import lent
from overweave.overlay.images import provide
from overweave.overlay.session import Session
from overweave.overlay.syn_probes import Netns
from overweave.remote.facts import containers
from overweave.remote.facts.swarm import services

from . import temporary
from .site import Site

Clients = Mapping[str, Mapping[str, Netns | str]]
"""By the id of the network and by host: the place, or why there is none."""


@contextlib.contextmanager
def on_networks(session: Session, site: Site, networks: Mapping[str, str]) -> Iterator[Clients]:
    """``networks`` are names by id. Raises `EngineError` if the manager refuses a service."""
    clients = {id_: _existing(session, site, id_, name) for id_, name in networks.items()}
    lacking = {id_: hosts for id_, its in clients.items() if (hosts := [h for h in its if not its[h]])}
    run, image = token_hex(4), session.fleet.images.probe
    bodies = [
        temporary.body(f"overweave-probe-{run}-{n}", image, id_, run, besides=site.besides(hosts))
        for n, (id_, hosts) in enumerate(lacking.items())
    ]
    steps = (provide(session.fleet, h, image, "its client runs it") for its in lacking.values() for h in its)
    # A node pulls by itself, and if that fails, the other hosts are still checked.
    images = [step for step in steps if not step.pulls]
    with lent(session, site.facts, images), temporary.created(session, site.manager, bodies, run) as ids:
        for service, (id_, hosts) in zip(ids, lacking.items(), strict=True):
            session.progress("", f"starting a client on {networks[id_]} on {', '.join(hosts)}")
            clients[id_] |= _started(session, site, service, id_, hosts)
        yield clients


def _existing(session: Session, site: Site, network_id: str, network: str) -> dict[str, Netns | str]:
    """Has "" for a host that needs a client, and can get one."""

    def find_spot(host: str) -> Netns | str:
        # The oldest first: it is the least likely to end meanwhile.
        for one in reversed(site.facts.hosts[host].containers):
            fits = one.running and network in one.networks and PROBE_LABEL not in one.labels
            if fits and (spot := _spot(session, host, one.name, network_id)):
                return spot
        return "; ".join(site.closed.get(host, ()))

    return session.each(session.fleet.names, find_spot).all()


def _spot(session: Session, host: str, container: str, network_id: str) -> Netns | None:
    fact = unless_gone(containers.inspect, session.hosts[host].engine, host, container)
    return Netns(host, fact.sandbox) if fact and fact.pid and fact.endpoint(network_id) else None


def _started(
    session: Session, site: Site, service: str, network_id: str, hosts: Collection[str]
) -> dict[str, Netns | str]:
    seen: set[str] = set()
    now: dict[str, services.Task] = {}

    def settled() -> bool:
        nonlocal now
        tasks = services.inspect(session.hosts[site.manager].engine, service).tasks
        now = {site.nodes.get(task.node, ""): task for task in tasks}
        seen.update(now)
        # A task that has failed is no longer listed.
        return all(host in seen and not (host in now and now[host].waits) for host in hosts)

    def place(host: str) -> Netns | str:
        task = now.get(host)
        if task and task.waits:
            return (
                f"the client there is still '{task.waits}' after {temporary.RUNNING_SECONDS:g} s: run it "
                "again, or `fab doctor` to see whether the network is full"
            )
        spot = _spot(session, host, task.container, network_id) if task else None
        return spot or (
            f"no client started there: the host needs the image {session.fleet.images.probe}, and the "
            "network two free addresses"
        )

    holds_within(temporary.RUNNING_SECONDS, settled, session.clock)
    return session.each(hosts, place).all()
