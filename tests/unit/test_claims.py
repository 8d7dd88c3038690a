"""Each claim of the README and each promise of safety has a lab test that CI runs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
CLAIMS = {
    "tests it between every two hosts": "swarm life_cycle_of_a_swarm[docker28]",
    "reach each other by name": "swarm life_cycle_of_a_swarm[docker28]",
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
    "no engine restarts": "swarm life_cycle_of_a_swarm[docker28]",
    "engines restart once": "deploy life_cycle_with_consul_and_a_templated_unit",
    "Compose and": "engines life_cycle_on_four_engines_with_kamal_and_compose",
    "and Kamal": "engines life_cycle_on_four_engines_with_kamal_and_compose",
}
"""Words of the README, and their test: its file in tests/lab, and its name."""
PROMISES = {
    "encryption fails closed": (
        "tunnel_guard vxlan_leaks_only_without_the_guard[later]",
        "tunnel_guard the_engine_starts_only_after_the_guard[later]",
        "routed_life the_tunnel_carries_it_past_routers_and_fails_closed",
    ),
    "a policy fails closed": (
        "policy a_new_container_has_no_rights_while_its_agent_is_dead",
        "policy the_policy_outlasts_a_reload_a_flush_and_a_boot_without_the_agent",
        "routed_remedies a_damaged_file_is_named_opens_nothing_at_a_boot_and_its_fix_works"
        "[: >-agent.py-False]",
    ),
    "a fleet of each release is taken over": (
        "released a_fleet_of_the_release_is_taken_over_and_destroyed[first-consul]",
        "released a_fleet_of_the_release_is_taken_over_and_destroyed[swarm-in-a-tunnel]",
        "routed_upgrade a_routed_fleet_is_taken_over_without_a_failed_request_or_a_restart",
    ),
    "a failure is rolled back": (
        "take_back an_engine_that_does_not_start",
        "routed_life a_failure_is_rolled_back_on_new_hosts_and_on_the_others",
    ),
    "other people's packages, services and data stay": (
        "packages what_another_run_installs_at_the_same_time_stays",
        "other_swarms it_is_joined_proven_watched_and_left_as_it_was[services_without_tasks]",
        "deploy what_a_user_had_before_stays",
    ),
    "containers return after a power loss": (
        "swarm_boot containers_come_back_and_reach_each_other[28-3-1]",
        "boot a_host_with_several_containers_loses_power_while_its_store_lives",
    ),
}


@pytest.mark.parametrize("claim", CLAIMS)
def test_the_readme_says_it(claim):
    assert claim in " ".join((ROOT / "README.md").read_text().split())


def test_ci_runs_the_test_of_each_claim_and_promise():
    names = (*CLAIMS.values(), *(name for names in PROMISES.values() for name in names))
    tests = {"tests/lab/test_{}.py::test_{}".format(*test.split(" ", 1)) for test in names}
    files = sorted({test.partition("::")[0] for test in tests})
    words = (sys.executable, "-m", "pytest", "--collect-only", "--quiet", "-p", "no:cacheprovider", *files)
    selected = subprocess.run(words, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    assert tests - set(selected.splitlines()) == set()
