"""What the host's own firewall, iptables or firewalld, must let through for a routed network."""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.agent.model.routed_bgp import filter_same_family
from overweave.agent.model.routed_config import (
    FLANNEL,
    RoutedConfig,
)

if TYPE_CHECKING:
    pass

IPTABLES_CHAIN = "overweave-routed"
"""Our chain of iptables. Comments can't mark our rules: a kernel may lack their module, and nft 1.1.7 lists
them in a form that it can't load."""


def build_iptables_accepts(config: RoutedConfig, family_index: int) -> list[str]:
    """Return the ACCEPT rules of `IPTABLES_CHAIN` for IPv4 (index 0) or IPv6 (1), as `-S` prints them.

    They are needed because no table of ours can overrule the DROP policy that an engine gives to FORWARD.
    """
    bridges = (segment.bridge for segment in config.segments if segment.ranges[family_index:])
    bridged = [f"{IPTABLES_CHAIN} -i {bridge} -o {bridge} -j ACCEPT" for bridge in bridges]
    if not config.ranges[family_index:]:
        return bridged
    network_range, guarded = config.ranges[family_index], config.guarded_ranges[family_index]
    sources = dict.fromkeys(
        (network_range, *filter_same_family(config.bgp.admitted if config.bgp else (), network_range))
    )
    senders = ("" if source.endswith("/0") else f"-s {source} " for source in sources)
    return [f"{IPTABLES_CHAIN} {sender}-d {guarded} -j ACCEPT" for sender in senders] + bridged


def build_firewalld_sources(config: RoutedConfig | None) -> dict[str, tuple[str, ...]]:
    """Return the source ranges that each firewalld zone should have.

    - "trusted" gets all networks' ranges, except with flannel, where that is the administrator's decision.
    - "docker" gets this host's container subnets if BGP is configured, since firewalld forwards from
      anywhere into that zone. Trusting the allowed outside networks instead would open the host itself to
      them.
    """
    announced = config.slices(config.number) if config and config.bgp else ()
    trusted = config.all_ranges if config and config.mode != FLANNEL else ()
    return {"trusted": trusted, "docker": tuple(map(str, announced))}
