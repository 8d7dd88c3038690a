"""The traps of Compose projects that span hosts, and hosts that lack one of the fleet's further networks."""

from __future__ import annotations

from collections.abc import Iterator

from overweave.agent.model.policy import PROJECT_LABEL, SERVICE_LABEL
from overweave.core.declared_networks import BRIDGE, COMPOSE_LABEL
from overweave.core.findings import error, warning
from overweave.core.grouping import group_by_key
from overweave.core.model import ANCHOR_LABEL
from overweave.core.printable import to_safe_line
from overweave.overlay.fleet_networks import find_fleet_networks
from overweave.overlay.interface.lookup import backend_of
from overweave.remote.facts.live import Live
from overweave.remote.steps import abbreviate_names

from .engines import DEPLOY_HINT
from .fault import Fault
from .places import Places

ONE_OFF_LABEL = "com.docker.compose.oneoff"
CUT_OFF_IMPACT = "its containers don't reach those on other hosts"


def check_fleet_networks(live: Live, places: Places) -> Iterator[Fault]:
    """Report hosts on which a further network is a local bridge, is missing, or has no anchor."""
    backend, networks = backend_of(live.fleet), find_fleet_networks(live.facts)
    projects = {
        network.labels[COMPOSE_LABEL] for network in networks.values() if COMPOSE_LABEL in network.labels
    }
    if not networks or backend.hides_networks(live.facts):
        return
    for host in sorted(
        {*live.participating} & live.facts.engines.keys() - backend.drained(live.facts).keys()
    ):
        engine = live.facts.engines[host]
        local = {n.name: n for n in engine.networks if n.driver == BRIDGE and not n.spans_hosts}
        anchored = {c.labels.get(ANCHOR_LABEL) for c in engine.containers if c.running and c.networks}
        for name in networks:
            if name in local:
                message = f"network {name} is a local bridge here, in place of the fleet's network"
                fix = "`fab apply-networks --replace` moves its containers to the fleet's network"
                yield Fault(error("network.local", message, matters=CUT_OFF_IMPACT, fix=fix, host=host))
            elif not engine.network(name):
                matters = "Compose would create a local bridge in its place"
                message = f"its engine has no network {name}"
                yield Fault(error("network.missing", message, matters=matters, fix=DEPLOY_HINT, host=host))
            elif name not in anchored:
                matters = "`docker compose down` or a prune would remove the network"
                message = f"its anchor on {name} does not run"
                yield Fault(warning("network.anchor", message, matters=matters, fix=DEPLOY_HINT, host=host))
        for name in sorted(local.keys() - networks.keys()):
            if (project := local[name].labels.get(PROJECT_LABEL)) in projects:
                message = f"network {to_safe_line(name, 70)} of project {project} is only on this host"
                fix = "deploy the project's current files and profiles with --compose and --replace-network"
                yield Fault(
                    warning("network.undeployed", message, matters=CUT_OFF_IMPACT, fix=fix, host=host)
                )


def check_split_volumes(live: Live, places: Places) -> Iterator[Fault]:
    """Warn of services that keep data in a volume, and answer to one name from several hosts."""
    spanning = {host: {n.name for n in e.networks if n.spans_hosts} for host, e in live.facts.engines.items()}
    hosts_by_service = group_by_key(
        ((container.labels[PROJECT_LABEL], container.labels.get(SERVICE_LABEL, "")), host)
        for host, engine in live.facts.engines.items()
        for container in engine.containers
        if container.running
        and container.has_data
        and PROJECT_LABEL in container.labels
        and container.labels.get(ONE_OFF_LABEL) != "True"
        and not spanning[host].isdisjoint(container.networks)
    )
    for (project, service), hosts in hosts_by_service.items():
        if len(set(hosts)) > 1:
            subject = to_safe_line(f"service {service} of project {project}")
            yield Fault(
                warning(
                    "containers.volume",
                    f"{subject} has a volume, and runs on {abbreviate_names(sorted(set(hosts)))}",
                    matters="each copy has its own data, and clients reach any of them",
                    fix="stop all but one, and start other services with `--no-deps`. If the copies are "
                    "intended, list containers.volume under `check: accept:`",
                )
            )
