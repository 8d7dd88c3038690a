"""Each claim of the README has a lab test that CI runs: on the current engine, unless it is about a store."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CLAIMS = {
    "tests it between every two hosts": "swarm it_is_deployed_and_proven_and_no_engine_restarts[docker28]",
    "reach each other by name": "swarm containers_of_users_reach_each_other_by_name[docker28]",
    "root or sudo on the hosts": "audit a_deployment_stands_in_the_log_of_each_host[docker28]",
    "with the same tasks": "commands the_list_of_tasks_reads_like_a_table_of_contents[overweave]",
    "names what would break, and the fix": (
        "preflight_hosts exactly_that_is_found_and_the_command_that_is_told_mends_it"
        "[docker28-a table of nftables]"
    ),
    "`doctor` finds faults, `repair` fixes them": (
        "conformance the_life_of_an_overlay_on_hosts_named_by_address[swarm]"
    ),
    "probes from each of your containers": (
        "check what_users_intend_is_no_alarm_and_their_applications_notice_nothing[docker28]"
    ),
    "follows a packet to the hop that drops it": "root_cause a_rule_that_drops_vxlan[docker28]",
    "A failed deployment rolls back": "take_back what_fails_last_of_all[docker28]",
    "even after Ctrl-C": "interrupt ctrl_c_is_repaired_by_the_next_run[docker28]",
    "or a power loss": "take_back a_host_loses_its_power_in_a_swarm_that_was_just_made[docker28]",
    "leaves the hosts as they were": "world all_that_a_user_has_is_there_runs_and_has_its_data[28]",
    "`--encrypt` puts it": "tunnel an_overlay_in_a_tunnel_survives_a_reboot_and_leaves_nothing[docker28]",
    "also behind NAT": "tunnel hosts_behind_routers_reach_each_other_through_a_relay",
    "also while containers run": (
        "tunnel_move in_and_out_under_a_counter_with_new_keys_and_faults_in_between[docker28]"
    ),
    "no engine restarts": "swarm it_is_deployed_and_proven_and_no_engine_restarts[docker28]",
    "engines restart once": "deploy every_step_is_told_once_for_each_host",
    "Compose and": "engines a_compose_project_runs_on_two_hosts",
    "and Kamal": "engines kamal_uses_the_overlay_that_it_finds",
}
"""Words of the README, and their test: its file in tests/lab, and its name."""


@pytest.mark.parametrize("claim", CLAIMS)
def test_the_readme_says_it(claim):
    assert claim in " ".join((ROOT / "README.md").read_text().split())


def test_ci_runs_the_test_of_each_claim():
    tests = {"tests/lab/test_{}.py::test_{}".format(*test.split(" ", 1)) for test in CLAIMS.values()}
    files = sorted({test.partition("::")[0] for test in tests})
    words = (sys.executable, "-m", "pytest", "--collect-only", "--quiet", "-p", "no:cacheprovider", *files)
    selected = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    assert tests - set(selected.splitlines()) == set()
