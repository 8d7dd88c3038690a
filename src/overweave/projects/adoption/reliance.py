"""What a project's services rely on in the networks that a run creates or replaces."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from ipaddress import IPv4Network

from overweave.agent.model.reliance import find_ranges
from overweave.core.declared_networks import TrustedRanges
from overweave.core.errors import Refused
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import Bundle
from overweave.projects.reading.settings import read_settings
from overweave.projects.survey.facts import States

LAN_GROUPS = ("224.0.0.251", "224.0.0.252", "239.255.255.250", "239.0.0.250", "239.192.152.143")
"""Those of mDNS, LLMNR, SSDP, Plex and BitTorrent. Unlike programs wait there for devices of the LAN."""


def find_trusted_ranges(bundle: Bundle, states: States) -> dict[str, tuple[TrustedRanges, ...]]:
    """Return the settings with ranges of addresses, by each network of their services."""
    by_network = group_by_key(
        (network, TrustedRanges(f"{setting} of {name}", tuple(map(IPv4Network, ranges))))
        for name in bundle.services
        for setting, ranges in _list_ranges(bundle, states, name)
        for network in _list_networks(bundle, name)
    )
    return {network: tuple(dict.fromkeys(settings)) for network, settings in by_network.items()}


def _list_networks(bundle: Bundle, name: str) -> tuple[str, ...]:
    """Return the networks of a service, or of the one whose namespace it has."""
    kind, _, owner = str(bundle.services[name].body.get("network_mode")).partition(":")
    return bundle.services[owner if kind == "service" and owner in bundle.services else name].networks


def _list_ranges(bundle: Bundle, states: States, name: str) -> Iterator[tuple[str, list[str]]]:
    for setting, text in read_settings(bundle, name):
        if ranges := find_ranges(text):
            yield setting, ranges
    # The user's own version of a file counts, or its correction could never arrive.
    service = bundle.services[name]
    shipped = {target for target, mount in service.mounts.items() if mount.tree} | {
        *service.attachment_targets
    }
    for state in states.values():
        for path, ranges in state.reliance["ranges"].get(name, {}).items():
            if path not in shipped and path.removesuffix("/pg_hba.conf") not in shipped:
                yield f"the file {path}", ranges


def refuse_lost_multicast(
    bundle: Bundle, states: States, overlays: Collection[str], *, is_first: bool
) -> Iterator[Refused]:
    """Refuse to move containers that are in one multicast group to new ``overlays``, which carry none. One
    that is alone in its group hears nobody now, either. The run ``is_first`` if it chooses the backend."""
    listeners = group_by_key(
        ((group, network, host), container)
        for host, state in states.items()
        for container in state.list_containers(*bundle.services)
        for group in state.reliance["multicast"].get(container.name, ())
        for network in bundle.services[container.service].networks
        if network in overlays
    )
    for (group, network, host), containers in listeners.items():
        are_alike = len({container.image_id for container in containers}) < len(containers)
        if containers[1:] and (are_alike or group not in LAN_GROUPS):
            names = join_first_items(sorted(container.name for container in containers), 5)
            routed = (
                "`--backend routed` carries it" if is_first else "only a fleet with the routed backend has it"
            )
            yield Refused(
                to_safe_line(
                    f"{names} listen to the multicast group {group}, and network {network} would become an "
                    "overlay, which carries no multicast, not even within a host",
                    600,
                ),
                host=host,
                hint=f"{routed}\n  -> if they don't need it, or find each other by name in your files, "
                "`--drop-settings` goes on without it",
            )
            return
