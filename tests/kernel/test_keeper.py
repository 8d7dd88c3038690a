"""The routed agent inspects the kernel after firewall changes that concern it, and ignores Docker's own."""

import pytest
from tests.kernel.namespaces import Namespace

from overweave.agent.linux.netlink import NETFILTER, NFTABLES_GROUP, drain_notifications, open_netlink_socket
from overweave.agent.routed.keeper import _affects_filters

pytestmark = pytest.mark.kernel
SETUP = """\
for chain in DOCKER-FORWARD overweave-routed; do
  iptables-nft -N $chain; iptables-nft -A $chain -j ACCEPT; iptables-nft -A FORWARD -j $chain
done
iptables-nft -t raw -A PREROUTING -d 172.17.0.2 -j DROP
nft 'table inet overweave_routed { chain passing { drop; }; }'
"""


@pytest.mark.parametrize(
    ("change", "matters"),
    [
        ("iptables-nft -A DOCKER-FORWARD -j DROP", False),
        ("iptables-nft -t raw -D PREROUTING 1", False),
        ("iptables-nft -I FORWARD -j ACCEPT", True),
        ("ip6tables-nft -I FORWARD -j ACCEPT", True),
        ("iptables-nft -D FORWARD 2", True),
        ("iptables-nft -F overweave-routed", True),
        ("printf '*filter\\nCOMMIT\\n' | iptables-nft-restore", True),
        ("nft flush chain inet overweave_routed passing", True),
        ("nft flush ruleset", True),
    ],
)
def test_firewall_change_causes_an_inspection_only_if_it_can_affect_our_rules(stack, change, matters):
    host = Namespace(stack)
    host.sh(SETUP)
    with host.entered(), open_netlink_socket(NETFILTER, NFTABLES_GROUP) as notifications:
        host.sh(change)
        assert drain_notifications(notifications, _affects_filters) is matters
