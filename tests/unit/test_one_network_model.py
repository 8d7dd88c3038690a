"""Code that guards, checks or repairs may single out the main network only for a reason.

If this fails for a new function, loop over `list_networks`, and add a row to tests/lab/test_capabilities.py.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path

import overweave

SOURCE = Path(overweave.__file__).parent
CAPABILITY_MODULE = re.compile(
    r"^(?!cli/|operations/migrate/).*(doctor|check(?!s/)|preflight|status|monitor|guard|repair)"
)
MAIN_NETWORK = re.compile(r"fleet\.network\b|config\.(ranges|subnet6?)\b|find_(existing|matching)_overlay\(")
ALL_NETWORKS = re.compile(r"list_networks\(|find_fleet_networks\(|\.segments\b|\.all_ranges\b")
REASONS = {
    "It covers all networks, and names the main one differently.": """
        networks.report_gap run.run_check path_quality.check_mtu_fits_ipv6 calls.read""",
    "Only the main network is known before the hosts are prepared. deploy/declared/ checks the others.": """
        network.check_network_attributes network.check_replaced_network_unused swarm.check_network_name
        addresses.check_resolvers_outside_subnet addresses.check_subnet_size addresses._suggest_free_subnet
        addresses._check_peers_outside_subnet addresses._check_host_overlaps
        checks.list_needs checks._predict_vnis""",
    "It covers all networks but the main one, which preflight refuses.": """
        subnet_overlaps.check_overlay_overlaps""",
    "The main network's MTU limits that of the others.": """
        tunnel_move.check_tunnel_fragmentation path_quality.compute_required_path_mtu
        underlay_choices._determine_mtu underlay_choices.explain_underlay_choices""",
    "Such a fleet can have no further network.": """
        bgp_checks.check_bgp_preconditions preflight._check_direct_mode""",
    "The main network stands for the whole fleet.": """
        preflight.check_hosts expectations.__init__ placements._list_cut_off
        encryption.check_public_traffic_encrypted plans._is_shared""",
}


def find_functions_of_main_network():
    for path in SOURCE.rglob("*.py"):
        module = str(path.relative_to(SOURCE))
        if CAPABILITY_MODULE.search(module) and MAIN_NETWORK.search(text := path.read_text()):
            for node in ast.walk(ast.parse(text)):
                code = ast.unparse(node) if isinstance(node, ast.FunctionDef) else ""
                if MAIN_NETWORK.search(code) and not ALL_NETWORKS.search(code):
                    yield f"{path.stem}.{node.name}"


def test_no_capability_serves_the_main_network_alone():
    assert set(find_functions_of_main_network()) == set(" ".join(REASONS.values()).split())
