"""Containers that have lost a network: stopped ones can't start, running ones lack the overlay."""

from __future__ import annotations

import re
from collections.abc import Iterator
from shlex import quote

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.core.findings import error, warning
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.interface.lookup import describe_control_plane
from overweave.fleet.networks import list_networks
from overweave.fleet.places import Places
from overweave.network.engines.restarts import list_user_containers
from overweave.network.planning.network_in_use import list_network_user_containers
from overweave.network.planning.pins import find_holders
from overweave.remote.facts.docker.attachments import Attachment
from overweave.remote.facts.live import Live
from overweave.remote.steps.containers import RestartSidecar

from .engines import is_control_plane_unavailable

BUILTIN_NETWORKS = ("bridge", "host", "none")
"""Every engine recreates these networks when it starts, and containers find them by name."""
TASK_NAME_SUFFIX = re.compile(r"\.[a-z0-9]{25}$")
"""How the name of a container ends that a swarm's service made. The swarm replaces such a container
itself."""


def check_missing_networks(live: Live, places: Places) -> Iterator[Fault]:
    """Report stopped containers whose network no longer exists: an error if Overweave manages that
    network, else a warning.

    The check is skipped while the cluster store or the Swarm managers are unavailable, because Docker then
    lists no overlays. The rule for projects reports the containers of `up`.
    """
    if is_control_plane_unavailable(live):
        return
    existing = {network.id for host in live.facts.hosts.values() for network in host.networks}
    existing |= live.networks.keys()
    fleet_networks = {network.name for network in list_networks(live.facts)}
    fleet_networks |= {network.name for network in live.fleet.networks or ()}
    for host, live_host in live.hosts.items():
        # Beside a routed network, nobody has asked the swarm for its networks.
        if live.records is None and live.facts.hosts[host].member.there:
            continue
        holders = {holder.name for holder in find_holders(live.facts.hosts[host])}
        records = live.facts.hosts[host].projects.records
        for attachment in (a for a in live_host.attachments or () if a.container not in holders):
            if (
                attachment.project not in records
                and _may_be_started(attachment)
                and attachment.network not in existing
            ):
                make_finding = error if attachment.network_name in fleet_networks else warning
                message = (
                    f"{attachment.container} is stopped and can't start: its network "
                    f"{attachment.network_name} is gone"
                )
                is_recreated = live.facts.hosts[host].network(attachment.network_name) is not None
                yield Fault(
                    make_finding(
                        "containers.network",
                        message,
                        fix=_suggest_reconnect_fix(attachment, is_recreated=is_recreated),
                        host=host,
                    )
                )


def _suggest_reconnect_fix(attachment: Attachment, *, is_recreated: bool) -> str:
    """Return the remedy for a container whose network is gone. ``is_recreated`` says that another network has
    the name now; a container remembers its network by id."""
    name, container = attachment.network_name, attachment.container
    if not is_recreated:
        return f"recreate {name} and run this again, or remove the container: `docker rm {container}`"
    return (
        f"a new network has that name: `docker network disconnect -f {name} {container}`, then `docker "
        f"network connect {name} {container}`, with --ip and --alias as they were"
    )


def _may_be_started(attachment: Attachment) -> bool:
    """Return whether this is a stopped container on a custom network that a user may want to start again. A
    container that never ran has no network id yet."""
    return (
        not attachment.running
        and attachment.network != ""
        and attachment.network_name not in BUILTIN_NETWORKS
        and TASK_NAME_SUFFIX.search(attachment.container) is None
    )


def check_detached_containers(live: Live, places: Places) -> Iterator[Fault]:
    """Report running containers that have lost one of the fleet's networks.

    When an engine leaves its swarm, its running containers lose the swarm's networks. They don't get them
    back when the engine joins again, nor when they restart (20.10). The rule for projects reports those of
    `up`, with a fix that keeps their names and addresses.
    """
    names = {network.name for network in list_networks(live.facts)}
    for host, engine in live.facts.engines.items():
        for container in list_user_containers(engine):
            fact = engine.container(container)
            if not fact or fact.labels.get(PROJECT_LABEL) in live.facts.hosts[host].projects.records:
                continue
            if (name := fact.mode) in names and engine.network(name) and not fact.networks:
                message = f"{container} runs without its network {name}: the host has left the swarm since"
                fix = f"`docker network connect {name} {container}` there, with --ip and --alias as they were"
                yield Fault(error("containers.unplugged", message, fix=fix, host=host))


def check_sidecars(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers that use the network of another one, which has since restarted or was recreated.

    That is an error if the other container or the Compose project is on one of the fleet's networks.
    """
    networks = {network.name for network in list_networks(live.facts)}
    for host, live_host in live.hosts.items():
        members = [a for a in live_host.attachments or () if a.network_name in networks]
        projects = {c.name: c.labels.get(PROJECT_LABEL) for c in live.facts.hosts[host].containers}
        for sidecar, owner in live_host.stranded.items():
            is_member = any(a.container == owner or a.project == projects.get(sidecar) for a in members)
            cause = f"{owner}, which has restarted" if owner else "a container that is gone"
            finding = (error if is_member else warning)(
                "containers.sidecar",
                f"{sidecar} has no network: it shared that of {cause}",
                matters="it stays in the former namespace (docker/compose#10263)",
                fix=f"`docker restart {sidecar}` there" if owner else "recreate the container",
                host=host,
            )
            yield Fault(
                finding, (RestartSidecar(host, finding.seen, sidecar),) if owner and is_member else ()
            )


def check_network_modes(live: Live, places: Places) -> Iterator[Fault]:
    """Report containers on the fleet's networks that can't restart, because the network they were created
    with (their NetworkMode) is gone. The engine looks for that network at each start."""
    fleet_networks = list_networks(live.facts)
    known = [network for host in live.facts.hosts.values() for network in host.networks]
    if describe_control_plane(live.facts).hides_networks:
        return
    for host, engine in live.facts.engines.items():
        # A worker lists only the swarm's networks that it uses.
        networks = [*engine.networks, *(network for network in known if network.scope != "local")]
        users = {c.name: c for n in fleet_networks for c in list_network_user_containers(engine, n.name)}
        for container in users.values():
            exists = any(
                container.mode == network.name or network.id.startswith(container.mode)
                for network in networks
            )
            if not exists and container.mode not in ("default", *BUILTIN_NETWORKS, *container.networks):
                mode = quote(to_safe_line(container.mode, 100))
                message = (
                    f"{container.name} can't start again: it was created on network {mode}, which is gone"
                )
                fix = f"`docker network create --internal {mode}` there lets it start; then recreate it"
                yield Fault(error("containers.mode", message, fix=fix, host=host))
