"""Does anything cross a public network in clear, without the user's word?"""

from __future__ import annotations

from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.network.tunnel.default import format_addresses
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.public_paths import (
    find_public_addresses,
    has_ipsec,
    is_tunnel_declined,
    select_public_addresses,
)
from overweave.remote.facts.fleet import FleetFacts


def check_public_traffic_encrypted(facts: FleetFacts) -> Iterator[Finding]:
    """Report a running fleet whose hosts talk in clear over public addresses, until the user has chosen."""
    fleet, public = facts.fleet, select_public_addresses(find_member_addresses(facts))
    if not public or fleet.tunnel or is_tunnel_declined(facts):
        return
    main = next(filter(None, (host.network(fleet.network.name) for host in facts.hosts.values())), None)
    if main and not has_ipsec(facts, main.options):
        yield error(
            "tunnel.public",
            f"the hosts talk in clear over public addresses: {format_addresses(public)}",
            matters="anybody on the path can read what containers send to each other, such as passwords",
            fix="`overweave deploy-overlay` encrypts the overlay while it runs. If you trust the path: "
            "`overweave deploy-overlay --no-encrypt`",
        )


def check_tunnel_before_public_address(facts: FleetFacts) -> Iterator[Finding]:
    """Refuse to give a member of a private fleet a public address in the run that brings the default tunnel.
    It would use that address before the overlay has moved."""
    known = find_member_addresses(facts)
    if not (facts.fleet.tunnel and facts.fleet.tunnel.is_default) or select_public_addresses(known):
        return
    for name in sorted(find_public_addresses(facts).keys() & known.keys()):
        if facts.hosts[name].tunnel.has_address(known[name]):
            continue  # It has joined inside the tunnel, earlier in this run.
        yield error(
            "tunnel.public",
            "its new address is public, and the overlay is not encrypted",
            fix="with its former address, run `overweave deploy-overlay --encrypt` first",
            host=name,
        )


def check_declined_tunnel_absent(facts: FleetFacts) -> Iterator[Finding]:
    """Warn of a tunnel that stays although it is declined: no deployment takes encryption away."""
    if facts.fleet.tunnel and facts.fleet.declines_tunnel:
        yield warning(
            "tunnel.declined",
            "the tunnel is declined, and the hosts keep the one that they have",
            fix="`overweave leave-tunnel` removes it",
        )
