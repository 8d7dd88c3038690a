"""Names that lead to containers of several Compose projects.

Compose makes the name of a service an alias on each of its networks, and an overlay has one DNS for all
projects.
"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import warning
from overweave.core.grouping import grouped
from overweave.core.parallel import each
from overweave.core.printable import one_line
from overweave.overlay.session import Session
from overweave.overlay.syn_verdicts import some
from overweave.remote.facts.attachments import Attachment, inspect_aliases
from overweave.remote.facts.live import Live

from .fault import Fault
from .places import Places


def gather_aliases(session: Session, live: Live) -> dict[str, frozenset[str]]:
    """The aliases of the Compose containers that `shared` compares, by endpoint."""
    members = dict.fromkeys(member for _, members in _overlays(live) for member in members)
    wanted = grouped((host, attachment) for host, attachment in members if attachment.project)
    found = each(
        wanted, lambda host: inspect_aliases(session.hosts[host].engine, wanted[host]), cancel=session.cancel
    )
    return {endpoint: names for of_host in found.all().values() for endpoint, names in of_host.items()}


def shared(live: Live, places: Places) -> Iterator[Fault]:
    """Replicas of a service share their alias on purpose, on one host or on several."""
    for network, members in _overlays(live):
        holders = grouped((name, (host, one)) for host, one in members for name in one.names(live.aliases))
        for name, its in sorted(holders.items()):
            on_overlay = [one for _, one in its if one.network == network]
            # `endpoints.names` has containers with one name.
            is_alias = any(one.container.lower() != name for _, one in its)
            if on_overlay and is_alias and len({one.project for _, one in its}) > 1:
                yield _fault(name, on_overlay[0].network_name, its)


def _fault(name: str, network: str, holders: list[tuple[str, Attachment]]) -> Fault:
    by_project = grouped((one.project, f"{one.container} on {host}") for host, one in holders)
    owners = "; ".join(
        f"{f'project {project}' if project else 'outside of Compose'}: {some(containers)}"
        for project, containers in sorted(by_project.items())
    )
    name = one_line(name, 60)
    finding = warning(
        "endpoints.aliases",
        f"the name {name} has several owners for containers on {network} ({owners})",
        matters="requests for it can reach the containers of another project (moby#41532)",
        fix=f"give the service or its alias a name of its own in each project, "
        f"as in {max(by_project)}-{name}; then `docker compose up -d --remove-orphans`",
    )
    return Fault(finding)


def _overlays(live: Live) -> Iterator[tuple[str, list[tuple[str, Attachment]]]]:
    """For each overlay, the endpoints whose names its containers resolve, with their hosts. Those on the
    containers' other networks count: a name on the overlay can hide a project's private one."""
    running = [
        (host, one) for host, its in live.hosts.items() for one in its.attachments or () if one.running
    ]
    for network in live.networks:
        on_it = {(host, one.container) for host, one in running if one.network == network}
        seen = {one.network for host, one in running if (host, one.container) in on_it}
        # Other overlays have their own turn.
        seen -= live.networks.keys() - {network}
        yield network, [(host, one) for host, one in running if one.network in seen and one.has_dns]
