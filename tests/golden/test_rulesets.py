"""The packet filters that hosts get, as text, so that every change to one shows in a review.

``OVERWEAVE_GOLDEN=write pytest tests/golden`` writes them. tests/kernel shows what they do to packets.
"""

import os
import subprocess
from functools import partial
from importlib import resources
from pathlib import Path

import pytest
from tests.unit.agent.test_policy import MEMBERS, rules_of

from overweave.agent import policy_tables, routed_guard
from overweave.agent.policy import Policy, terms_of
from overweave.agent.routed_bgp import Bgp, Router, Uplink
from overweave.agent.routed_config import Config
from overweave.agent.routed_names import Container

CONFIG = Config("net", "10.211.0.0/16", "fd4f:5700::/48", 24, "vxlan", 8472, 1450, 1, MEMBERS, number=1)
BGP = Bgp(65001, (Router("10.0.0.254", 65000),), ("192.0.2.0/24",), (Uplink(1, ("eth0",), ()),))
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
        f"# ip xfrm policy add {key} {action}\n" for key, action in routed_guard.policies(config).items()
    )
    openings = (f"# iptables -A {rule}\n" for rule in routed_guard.openings(config, 0))
    return "".join((routed_guard.table(config), *policies, *openings))


def render_policy(*names):
    """Each name is that of one host's container."""
    containers = {}
    for number, name in enumerate(names, 1):
        addresses, terms = tuple(str(own[2]) for own in CONFIG.slices(number)), tuple(terms_of(name, {}))
        containers[number] = [Container(addresses, (name,), terms, "veth0", (("tcp", "", 15432, 5432),))]
    return policy_tables.tables(Policy(rules_of(POLICY), CONFIG), containers, ["10.0.0.53"])


def render_tunnel_guard():
    """Without a verb, the script only defines its functions. Two more stand for the host's file and link."""
    script = (resources.files("overweave.core") / "templates/tunnel-guard.sh").read_text()
    script += """
        subnet=10.64.0.0/24 sources='10.64.0.1 10.0.0.1' targets=10.0.0.2 ports='udp/4789 udp/7946 tcp/7946'
        cat() { echo "$ports"; }
        ip() { echo '7: overweave0'; }
        table
        policies | sed 's/^/# ip xfrm policy add /'
    """
    return subprocess.check_output(("sh", "-c", script, "guard.sh", ""), text=True)


RULESETS = {
    "routed-vxlan": render_routed_guard,
    "routed-direct-with-bgp": partial(render_routed_guard, mode="direct", interface="eth0", bgp=BGP),
    "routed-tunnel": partial(render_routed_guard, mode="tunnel", subnet6=""),
    "routed-flannel": partial(render_routed_guard, mode="flannel", subnet6=""),
    "policy": partial(render_policy, "db", "web"),
    "policy-at-boot": render_policy,
    "tunnel": render_tunnel_guard,
}


@pytest.mark.parametrize("name", RULESETS)
def test_ruleset_is_as_recorded(name):
    path, text = Path(__file__).with_name("rulesets") / f"{name}.nft", RULESETS[name]()
    if os.environ.get("OVERWEAVE_GOLDEN") == "write":
        path.write_text(text)
    assert text == path.read_text()
