"""The fault campaign: `overweave check` is red when something is really broken, and only then.

`pytest -s` shows the table. OVERWEAVE_SEED picks other hosts, containers and another order.
"""

import os
import re

import pytest
from tests.lab import routed
from tests.lab.bed import CHECKOUT
from tests.lab.campaign.faults import FAULTS, HARMLESS
from tests.lab.campaign.run import OUTRIGHT, format_outcome_row, format_outcome_table, run_campaign
from tests.lab.campaign.site import ON_ONE_NETWORK, ON_PROJECT_NETWORK, ROLES, start_campaign_site
from tests.lab.marks import CURRENT, on_both, on_current

pytestmark = pytest.mark.lab

SEED = int(os.environ.get("OVERWEAVE_SEED", "1"))
SHORT_CAMPAIGN_FAULTS = {
    "small MTU of the gateway's veth",
    "blackhole route to one peer",
    "masquerading deleted",
    "published port redirected for other hosts",
    "queries to the resolver untracked",
    "bridge ports isolated",
    "TTL of 1",
    "VXLAN device down",
    "/etc/hosts has a stale address of a peer",
    "container admits only its port",
    "DNAT deleted, docker-proxy takes over",
}


def run_and_verify_campaign(bed, faults, roles=ROLES):
    """Inject the faults and assert the verdicts; return the outcomes of the faults that broke something."""
    outcomes = []
    with start_campaign_site(bed, roles) as site:
        for outcome in run_campaign(site, faults, SEED):
            outcomes.append(outcome)
            print(*format_outcome_row(outcome), *outcome.wrong_causes, sep=" | ", flush=True)
    print(f"\nseed {SEED}; the reports are in {bed.folder}\n{format_outcome_table(outcomes)}")
    assert not [result.fault.name for result in outcomes if result.broken and result.fault in HARMLESS]
    assert not [result.fault.name for result in outcomes if not result.right and not result.fault.limit]
    assert not [result.fault.name for result in outcomes if result.unfixed]
    return [result for result in outcomes if result.broken]


@on_current
def test_check_detects_a_sample_of_injected_faults_and_names_each_cause(deployed):
    broke = run_and_verify_campaign(
        deployed, [fault for fault in (*FAULTS, *HARMLESS) if fault.name in SHORT_CAMPAIGN_FAULTS]
    )
    assert len(broke) == 9
    assert not [one.fault.name for one in broke if one.named != OUTRIGHT]


def read_named_causes(row):
    """Return how many causes the manual says are named, on the network in this row of its table."""
    page = (CHECKOUT / "docs/reference/measurements.md").read_text()
    return int(re.search(rf"(?m)^\| {row} \|.* (\d+) \|$", page)[1])


def assert_causes_are_named(broke, row):
    assert [one.fault.name for one in broke if not one.right] == ["connections cut after 20 kB"]
    assert sum(one.named == OUTRIGHT for one in broke) >= read_named_causes(row)
    assert sum(bool(one.named) for one in broke) >= 0.9 * len(broke)


@on_both
@pytest.mark.long
@pytest.mark.timeout(3600)
def test_check_detects_full_set_of_injected_faults_and_names_90_percent_of_causes(deployed):
    row = "swarm, main" if deployed.hosts[0].engine == CURRENT else "Consul, main"
    assert_causes_are_named(run_and_verify_campaign(deployed, (*FAULTS, *HARMLESS)), row)


@on_current
@pytest.mark.long
@pytest.mark.timeout(3600)
def test_check_detects_injected_faults_on_project_network_of_swarm(deployed):
    assert_causes_are_named(
        run_and_verify_campaign(deployed, (*FAULTS, *HARMLESS), ON_PROJECT_NETWORK), "swarm, of a project"
    )


@pytest.mark.long
@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("roles", "row"),
    [(ON_ONE_NETWORK, "routed, main"), (ON_PROJECT_NETWORK, "routed, of a project")],
    ids=["main", "project"],
)
def test_check_detects_injected_faults_on_routed_network(roles, row, tmp_path):
    """The network uses port 4789, which the faults refer to."""
    with routed.create_routed_bed(tmp_path, [CURRENT] * 3) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"routed": {"port": 4789}})
        bed.deploy().ok()
        assert_causes_are_named(run_and_verify_campaign(bed, (*FAULTS, *HARMLESS), roles), row)
