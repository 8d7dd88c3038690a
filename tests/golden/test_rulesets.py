"""The packet filters that hosts get, as text, so that every change to one shows in a review.

``OVERWEAVE_GOLDEN=write pytest tests/golden`` writes them. tests/kernel shows what they do to packets.
"""

import os
import subprocess
from functools import partial
from importlib import resources
from pathlib import Path

import pytest
from tests.unit.agent.model.test_policy import MEMBERS, parse_rules

from overweave.agent.model.policy import Policy, build_container_terms
from overweave.agent.model.routed_bgp import BgpConfig, Router, Uplink
from overweave.agent.model.routed_config import RoutedConfig
from overweave.agent.model.segments import Segment
from overweave.agent.routed import guard, policy_tables
from overweave.agent.routed.firewall_accepts import build_iptables_accepts
from overweave.agent.routed.names import RoutedContainer

CONFIG = RoutedConfig("net", "10.211.0.0/16", "fd4f:5700::/48", 24, "vxlan", 8472, 1450, 1, MEMBERS, number=1)
BGP = BgpConfig(65001, (Router("10.0.0.254", 65000),), ("192.0.2.0/24",), (Uplink(1, ("eth0",), ()),))
SEGMENTS = (
    Segment(1, "front", "10.77.1.0/24", "fd77::/64", "10.77.1.0/24", 27, (), False, 1370),
    Segment(3, "back", "10.77.3.0/24", "", "10.77.3.0/24", 27, (), True, 1370),
)
POLICY = [
    {
        "to": {"name": "db"},
        "allow": [{"from": {"name": "web"}, "ports": ["tcp/5432"]}, {"from": {"host": "*"}}],
    },
    {"from": {"name": "web"}, "allow": [{"to": {}}, {"to": {"range": "192.0.2.0/24"}, "ports": ["icmp"]}]},
]


def render_routed_guard(**settings):
    config = CONFIG._replace(**settings)
    policies = (
        f"# ip xfrm policy add {key} {action}\n" for key, action in guard.build_xfrm_policies(config).items()
    )
    openings = (f"# iptables -A {rule}\n" for rule in build_iptables_accepts(config, 0))
    return "".join((guard.render_guard_table(config), *policies, *openings))


def render_policy(*names):
    """Render the policy tables for one container per host, with the given names."""
    containers = {}
    for number, name in enumerate(names, 1):
        addresses, terms = (
            tuple(str(subnet[2]) for subnet in CONFIG.slices(number)),
            tuple(build_container_terms(name, {})),
        )
        containers[number] = [
            RoutedContainer(addresses, (name,), terms, "veth0", (("tcp", "", 15432, 5432),))
        ]
    return policy_tables.render_policy_tables(Policy(parse_rules(POLICY), CONFIG), containers, ["10.0.0.53"])


def render_policy_on_segment():
    """Render the policy tables for a container on a segment, while the other host is not heard."""
    db = RoutedContainer(("10.77.3.2",), ("db",), tuple(build_container_terms("db", {})), "veth0", segment=3)
    config = CONFIG._replace(subnet6="", segments=SEGMENTS)
    return policy_tables.render_policy_tables(Policy(parse_rules(POLICY), config), {1: [db]})


def render_tunnel_guard():
    """Render the tunnel guard's rules.

    Without a verb, the script only defines its functions. Two stubs replace the host's file and link.
    """
    script = (resources.files("overweave") / "network/guard/guard.sh").read_text()
    script += """
        subnet=10.64.0.0/24 sources='10.64.0.1 10.0.0.1' targets=10.0.0.2 ports='udp/4789 udp/7946 tcp/7946'
        guarded='udp/4789 tcp/9790' senders='10.0.0.1 10.0.0.2 fd00::3' foreign=''
        cat() { echo "$ports"; }
        ip() { echo '7: overweave0'; }
        table
        policies | sed 's/^/# ip xfrm policy add /'
    """
    return subprocess.check_output(("sh", "-c", script, "./guard.sh", ""), text=True)


RULESETS = {
    "routed-vxlan": render_routed_guard,
    "routed-direct-with-bgp": partial(render_routed_guard, mode="direct", interface="eth0", bgp=BGP),
    "routed-tunnel": partial(render_routed_guard, mode="tunnel", subnet6=""),
    "routed-flannel": partial(render_routed_guard, mode="flannel", subnet6=""),
    "routed-tunnel-with-segments": partial(render_routed_guard, mode="tunnel", subnet6="", segments=SEGMENTS),
    "policy-with-segments": render_policy_on_segment,
    "policy": partial(render_policy, "db", "web"),
    "policy-at-boot": render_policy,
    "tunnel": render_tunnel_guard,
}


@pytest.mark.parametrize("name", RULESETS)
def test_ruleset_matches_golden_file(name):
    path, text = Path(__file__).with_name("rulesets") / f"{name}.nft", RULESETS[name]()
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        path.write_text(text)
    assert text == path.read_text()
