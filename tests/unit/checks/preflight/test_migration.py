"""Nothing else may change the fleet during a migration to a swarm."""

from __future__ import annotations

from dataclasses import replace

from tests.golden.test_plans import make_deployed_site

from overweave.checks.preflight.checks import run_preflight_checks
from overweave.checks.preflight.migration import check_no_migration_running


def test_unfinished_migration_blocks_deployment_and_lists_options():
    site = make_deployed_site()
    facts = site.facts()
    assert check_no_migration_running(facts) == []
    hosts = {n: replace(its, moving=n != "host1") for n, its in facts.hosts.items()}
    moving = replace(facts, hosts=hosts)
    (found,) = check_no_migration_running(moving)
    assert found in run_preflight_checks(moving)
    assert str(found.refusal()) == (
        "a move to a swarm is under way: host2, host3\n"
        "  -> `overweave migrate --to swarm` continues it, `--finish` ends it, `--to consul` rolls it back"
    )
