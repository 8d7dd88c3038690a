"""Does anything cross a public network in clear, without the user's word?"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from overweave.core.findings import Finding, error, warning
from overweave.core.model import ENCRYPTED, MTU_OPTION
from overweave.fleet.networks import find_fleet_networks
from overweave.network.planning.network import compute_mtu_limit
from overweave.network.tunnel.default import format_addresses
from overweave.network.underlay.members import find_member_addresses
from overweave.network.underlay.public_paths import (
    find_public_addresses,
    has_ipsec,
    is_on_public_ipv6,
    is_tunnel_declined,
    select_public_addresses,
)
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import abbreviate_names

TRUST_HINT = "If you trust the path: `overweave deploy-overlay --no-encrypt`"


def check_public_traffic_encrypted(facts: FleetFacts) -> Iterator[Finding]:
    """Report a running fleet whose hosts talk in clear over public addresses, until the user has chosen."""
    fleet, public = facts.fleet, select_public_addresses(facts, find_member_addresses(facts))
    if not public or fleet.tunnel or is_tunnel_declined(facts):
        return
    main = next(filter(None, (host.network(fleet.network.name) for host in facts.hosts.values())), None)
    if main and not has_ipsec(facts, main.options):
        encrypt = "`overweave deploy-overlay` encrypts the overlay while it runs"
        if is_on_public_ipv6(facts):
            if ENCRYPTED in main.options:
                return  # `check_networks_have_ipsec` names the others.
            encrypt = "when no container is on the overlay: `overweave deploy-overlay --replace-network`"
        yield error(
            "tunnel.public",
            f"the hosts talk in clear over public addresses: {format_addresses(public)}",
            matters="anybody on the path can read what containers send to each other, such as passwords",
            fix=f"{encrypt}. {TRUST_HINT}",
        )


def check_networks_have_ipsec(facts: FleetFacts) -> Iterator[Finding]:
    """Report the further networks and the swarm's ingress that are in clear on public IPv6. No tunnel can
    take them in, and Docker can't encrypt a network that exists."""
    if len(facts.fleet.names) < 2 or not is_on_public_ipv6(facts) or is_tunnel_declined(facts):
        return
    if clear := sorted(name for name, n in find_fleet_networks(facts).items() if ENCRYPTED not in n.options):
        yield error(
            "tunnel.public",
            f"these networks are in clear between public IPv6 addresses: {abbreviate_names(clear)}",
            matters="anybody on the path can read what containers send to each other, such as passwords",
            fix=f"when no container is on it, `overweave apply-networks --remove {shlex.quote(clear[0])}`; "
            f"the next deployment creates it with IPsec. {TRUST_HINT}",
        )
    networks = (network for host in facts.hosts.values() for network in host.networks)
    if ingress := next((n for n in networks if n.is_ingress and ENCRYPTED not in n.options), None):
        options = f"-o {ENCRYPTED} -o {MTU_OPTION}={compute_mtu_limit(facts)}"
        yield warning(
            "tunnel.ingress",
            f"the swarm's network {ingress.name} is in clear between public IPv6 addresses",
            matters="it carries the requests to the published ports of swarm services",
            fix=f"when no service publishes a port, on a manager: "
            f"`docker network rm {shlex.quote(ingress.name)}`, and once it is gone "
            f"`docker network create -d overlay --ingress {options} ingress`",
        )


def check_tunnel_before_public_address(facts: FleetFacts) -> Iterator[Finding]:
    """Refuse to give a member of a private fleet a public address in the run that brings the default tunnel.
    It would use that address before the overlay has moved."""
    known = find_member_addresses(facts)
    if not (facts.fleet.tunnel and facts.fleet.tunnel.is_default) or select_public_addresses(facts, known):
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
