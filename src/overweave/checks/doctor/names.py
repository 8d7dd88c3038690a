"""Names to which the containers of several projects answer."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations

from overweave.agent.model.addresses import HOLD_PREFIX
from overweave.agent.model.labels import ANCHOR_PREFIX
from overweave.agent.model.network_names import Names, is_contested
from overweave.checks.probing.syn_verdicts import format_sorted_names
from overweave.core.findings import error, warning
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.fleet.fault import Fault
from overweave.fleet.networks import list_networks
from overweave.fleet.places import Places
from overweave.fleet.session import Session
from overweave.remote.facts.docker.attachments import Attachment, EndpointNames, inspect_names
from overweave.remote.facts.live import Live


def gather_aliases(session: Session, live: Live) -> dict[str, EndpointNames]:
    """Gather the names that `check_alias_collisions` compares, by endpoint. Without any project, all
    containers have one owner."""
    scopes = (members for _, members in _iter_dns_scopes(live) if any(own.project for _, own in members))
    wanted = group_by_key(dict.fromkeys(member for members in scopes for member in members))
    found = session.each(wanted, lambda host: inspect_names(session.hosts[host].engine, wanted[host]))
    return {endpoint: names for of_host in found.all().values() for endpoint, names in of_host.items()}


def check_alias_collisions(live: Live, places: Places) -> Iterator[Fault]:
    """Report names that resolve to containers of several Compose projects.

    Compose makes a service's name an alias on each of its networks, and an overlay has one DNS for all
    projects. Replicas share their alias on purpose.
    """
    for network_ids, members in _iter_dns_scopes(live):
        holders = group_by_key(
            (name, (host, attachment))
            for host, attachment in members
            for name in _describe_names(live, attachment).list_all()
        )
        for name, owners in sorted(holders.items()):
            on_overlay = [attachment for _, attachment in owners if attachment.network in network_ids]
            if on_overlay and len({attachment.project for _, attachment in owners}) > 1:
                pairs = combinations((_describe_names(live, attachment) for attachment in on_overlay), 2)
                is_chosen = any(is_contested(name, *pair) for pair in pairs)
                yield _make_alias_fault(name, on_overlay[0].network_name, owners, is_chosen=is_chosen)


def _describe_names(live: Live, attachment: Attachment) -> Names:
    """Return a container's names on a network. If it was not inspected, its service's is the only alias."""
    found = live.aliases.get(attachment.endpoint)
    aliases, hostname = (found.aliases, found.hostname) if found else ([attachment.service], "")
    return Names(attachment.project, attachment.service, attachment.container, aliases, hostname)


def _make_alias_fault(
    name: str, network: str, holders: list[tuple[str, Attachment]], *, is_chosen: bool
) -> Fault:
    """Build the finding that containers of several Compose projects (``holders``) share a DNS name on a
    network. It is an error if the user has chosen that name."""
    by_project = group_by_key(
        (attachment.project, f"{attachment.container} on {host}") for host, attachment in holders
    )
    owners = "; ".join(
        f"{f'project {project}' if project else 'outside of Compose'}: {format_sorted_names(containers)}"
        for project, containers in sorted(by_project.items())
    )
    name = to_safe_line(name, 60)
    subject = "`container_name`, alias, `hostname` or service" if is_chosen else "service or its alias"
    finding = (error if is_chosen else warning)(
        "endpoints.aliases",
        f"the name {name} has several owners for containers on {network} ({owners})",
        matters="requests for it can reach the containers of another project (moby#41532)",
        fix=f"give the {subject} a name of its own in each project, as in {max(by_project)}-{name}; then "
        "`up --remove-orphans`, with Overweave or Compose, whichever has started it",
    )
    return Fault(finding)


def _iter_dns_scopes(live: Live) -> Iterator[tuple[set[str], list[tuple[str, Attachment]]]]:
    """Yield the IDs of each network across hosts, with the (host, endpoint) pairs that its containers can
    resolve by DNS. Endpoints on the containers' other networks count: a name on a shared network can hide a
    Compose project's private name."""
    projects = {network.name: network.project for network in list_networks(live.facts)}
    listed = [
        n for host in live.facts.hosts.values() for n in host.networks if n.spans_hosts and n.name in projects
    ]
    # A network that is a bridge on each host has another ID on each.
    names = {id_: id_ for id_ in live.networks} | {network.id: network.name for network in listed}
    private = {network.id for network in listed if projects[network.name]}
    running = [
        (host, attachment)
        for host, live_host in live.hosts.items()
        for attachment in live_host.attachments or ()
        if attachment.running and not attachment.container.startswith((ANCHOR_PREFIX, HOLD_PREFIX))
    ]
    for ids in map(set, group_by_key((name, id_) for id_, name in names.items()).values()):
        members = {(host, attachment.container) for host, attachment in running if attachment.network in ids}
        visible_networks = {
            attachment.network for host, attachment in running if (host, attachment.container) in members
        }
        # Other networks across hosts have their own turn, but a project's also counts beside a shared one.
        visible_networks -= names.keys() - (ids if ids & private else ids | private)
        yield (
            ids,
            [
                (host, attachment)
                for host, attachment in running
                if attachment.network in visible_networks and attachment.has_dns
            ],
        )
