"""Each feature in the README and each promise of safety has a lab test that CI runs."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.harness import ci_list

ROOT = Path(__file__).parents[2]
EMERGENCIES = "emergencies rollback_drain_and_fail_over_keep_one_database_with_all_its_rows"
TAKE_OVER = "take_over page_takes_over_a_project_goes_back_and_moves_its_database[short]"
STOCK_NGINX = "addresses stock_nginx_loses_no_request_in_updates_and_reaches_no_other_service[swarm]"
SWARM = "swarm swarm_survives_failures_and_rotations_from_deploy_to_destroy[docker28]"
CONSUL = "deploy consul_overlay_deploys_idempotently_and_redeploys_after_destroy"
TUTORIAL = "compose tutorial_runs_as_written"
CLAIMS = {
    "tests it between every two hosts": SWARM,
    "reach each other by name": SWARM,
    "changed one at a time": (
        "member_turns cluster_keeps_its_quorum_in_an_update_a_bad_release_and_a_rollback[swarm]"
    ),
    "An unchanged Compose file": TUTORIAL,
    "root or sudo on the hosts": "audit deployment_is_recorded_in_audit_log_of_each_host[docker28]",
    "with the same tasks": "commands task_list_is_complete_and_starts_with_main_tasks[overweave]",
    "finds what would break": (
        "preflight_hosts preflight_reports_single_fault_and_printed_firewall_fix_works"
        "[docker28-a table of nftables]"
    ),
    "`doctor` finds faults, `repair` fixes them": (
        "conformance overlay_lifecycle_succeeds_on_hosts_named_by_address[swarm]"
    ),
    "probes from each of your containers": (
        "check check_passes_on_deliberately_restricted_containers_without_disturbing_them[docker28]"
    ),
    "follows a packet to the hop that drops it": (
        "root_cause all_diagnostic_commands_blame_the_firewall_rule_that_drops_vxlan[docker28]"
    ),
    "can repeat that for Prometheus": (
        "monitor monitor_service_stays_correct_through_install_host_changes_repair_and_removal[docker28]"
    ),
    "On bare hosts, add `--install-docker": (
        "first_use first_page_takes_bare_hosts_to_an_application_in_two_commands"
    ),
    "--open-firewall` to `up`": (
        "open_firewall firewall_opens_only_for_fleet_hosts_and_destroy_restores_rules[docker28]"
    ),
    "without downtime if it has a health check": STOCK_NGINX,
    "undoes a release that fails": STOCK_NGINX,
    "returns to the one before": STOCK_NGINX,
    "takes over a running project with its data": TAKE_OVER,
    "starts no service without its data": EMERGENCIES,
    "empties a host": EMERGENCIES,
    "A failed deployment of a network rolls back": (
        "take_back failure_in_last_step_rolls_back_and_restores_user_containers[docker28]"
    ),
    "even after Ctrl-C": "interrupt deploy_succeeds_after_earlier_deploy_was_interrupted[docker28]",
    "or a power loss": "take_back new_swarm_is_rolled_back_after_host_power_loss[docker28]",
    "`--encrypt` puts it": "tunnel encrypted_overlay_survives_reboot_and_is_fully_removed[docker28]",
    "no engine restarts": SWARM,
    "engines restart once": CONSUL,
    "[starts Consul]": CONSUL,
    "adds `--cluster-store` to `docker.service`": CONSUL,
}
"""Words of the README, and their test: its file in tests/lab, and its name."""
PROMISES = {
    "the callers of a service that stops first wait, also for its undo": (STOCK_NGINX,),
    "`watch` shows a failure": (
        "watch watch_shows_failure_and_recovery_in_terminal_and_in_history[docker28]",
    ),
    "`forward` reaches a container": (
        "forward forward_follows_alias_to_container_on_another_host[docker28]",
    ),
    "plain Compose and Kamal can use the network": (
        "engines overlay_across_four_engine_versions_supports_kamal_and_compose",
    ),
    "the tunnel can be turned on while containers run": (
        "tunnel_move app_loses_no_writes_while_wireguard_is_enabled_rekeyed_and_disabled[docker28]",
    ),
    "encryption fails closed": (
        "tunnel_guard vxlan_escapes_tunnel_in_cleartext_only_without_leak_protection_rules[later]",
    ),
    "strangers can't send into the overlay": (
        "guard running_swarm_gets_a_guard_that_stops_strangers_and_admits_a_node_that_joins_by_hand"
        "[docker28]",
    ),
    "nothing crosses a public network in clear": (
        "public_network password_between_public_addresses_is_not_on_the_wire[docker28]",
    ),
    "a command reaches only what was meant": (
        "project_choice down_reaches_neither_the_project_of_an_inventory_above_nor_all_after_an_empty_option"
        "[docker28]",
    ),
    "a policy fails closed": (
        "policy container_reusing_an_ip_inherits_no_policy_permissions_while_agent_is_stopped",
        "policy policy_survives_firewall_reload_flush_and_boot_without_agent",
    ),
    "the fleet and the projects of an earlier release are taken over": (
        "released fleet_of_earlier_release_is_adopted_without_restarts_and_destroyed[swarm-in-a-tunnel]",
        "up_data project_of_the_release_is_taken_over_with_nothing_recreated",
    ),
    "`up` loses no data": (TAKE_OVER,),
    "a rollback, a drain and a fail-over leave one database, with its rows": (EMERGENCIES,),
    "a removed network stays removed": (
        "swarm_return removed_host_returns_as_printed_and_revives_no_network[leader]",
    ),
    "a failure is rolled back": ("take_back deploy_rolls_back_when_engine_fails_to_start",),
    "other people's packages, services and data stay": (
        "packages removal_keeps_packages_installed_concurrently_by_others",
        "deploy deploy_and_destroy_preserve_existing_user_resources",
    ),
    "containers return after a power loss": (
        "swarm_boot containers_restart_and_reconnect_after_fleet_power_loss[28-3-1]",
        "boot host_with_several_containers_recovers_from_power_loss",
    ),
}


@pytest.mark.parametrize("claim", CLAIMS)
def test_each_feature_claim_mapped_to_a_test_still_appears_in_readme(claim):
    assert claim in " ".join((ROOT / "README.md").read_text().split())


def list_claimed_tests():
    names = (*CLAIMS.values(), *(name for names in PROMISES.values() for name in names))
    return {"tests/lab/test_{}.py::test_{}".format(*test.split(" ", 1)) for test in names}


def test_ci_runs_an_integration_test_for_every_readme_claim_and_safety_guarantee():
    assert {test for test in list_claimed_tests() if not ci_list.find_lab(test)} == set()
