"""The fault campaign: `fab check` is red when something is really broken, and only then.

`pytest -s` shows the table. OVERWEAVE_SEED picks other hosts, containers and another order.
"""

import os

import pytest
from tests.lab import routed
from tests.lab.campaign.faults import FAULTS, HARMLESS
from tests.lab.campaign.run import campaign, row, table
from tests.lab.campaign.site import ON_ONE_NETWORK, ROLES, site_of
from tests.lab.marks import CURRENT, on_both, on_current

pytestmark = pytest.mark.lab

SEED = int(os.environ.get("OVERWEAVE_SEED", "1"))
SHORT = {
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


def judged(bed, faults, roles=ROLES):
    """The outcomes of the faults that broke something."""
    outcomes = []
    with site_of(bed, roles) as site:
        for outcome in campaign(site, faults, SEED):
            outcomes.append(outcome)
            print(*row(outcome), sep=" | ", flush=True)
    print(f"\nseed {SEED}; the reports are in {bed.folder}\n{table(outcomes)}")
    assert not [one.fault.name for one in outcomes if one.broken and one.fault in HARMLESS]
    assert not [one.fault.name for one in outcomes if not one.right and not one.fault.limit]
    assert not [one.fault.name for one in outcomes if one.unfixed]
    return [one for one in outcomes if one.broken]


@on_current
def test_a_short_campaign(deployed):
    broke = judged(deployed, [fault for fault in (*FAULTS, *HARMLESS) if fault.name in SHORT])
    assert len(broke) == 9
    assert not [one.fault.name for one in broke if not one.named]


@on_both
@pytest.mark.long
@pytest.mark.timeout(3600)
def test_the_whole_campaign(deployed):
    broke = judged(deployed, (*FAULTS, *HARMLESS))
    assert len(broke) >= 40
    assert sum(bool(one.named) for one in broke) >= 0.9 * len(broke)


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_the_campaign_on_a_routed_network(tmp_path):
    """With the port that the faults name."""
    with routed.hosts(tmp_path, [CURRENT] * 3) as bed:
        bed.write(bed.inventory.name, bed.wanted() | {"routed": {"port": 4789}})
        bed.deploy().ok()
        assert len(judged(bed, (*FAULTS, *HARMLESS), ON_ONE_NETWORK)) >= 25
