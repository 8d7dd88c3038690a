"""When `leave-tunnel` counts as a decline of the default tunnel."""

import pytest
from tests.golden.test_plans import deploy
from tests.unit.network.tunnel.test_default import CONSUL, HOSTS, IPSEC, SWARM, list_hosts, make_site, propose

from overweave.core.model import ALL_AT_ONCE
from overweave.operations.tunnel import LeaveTunnel
from overweave.remote.steps.tunnel_decline import RememberDecline


@pytest.mark.parametrize(
    ("settings", "public", "deployed", "declining"),
    [
        (SWARM, HOSTS, 3, HOSTS),
        (CONSUL, HOSTS, 3, HOSTS),
        (SWARM, HOSTS, 0, []),
        (SWARM, ["host3"], 2, []),
        (SWARM | IPSEC, HOSTS, 3, []),
    ],
)
def test_leaving_a_missing_tunnel_declines_it_only_if_members_talk_in_clear_in_public(
    settings, public, deployed, declining
):
    site = make_site(settings, public)
    if deployed:
        deploy(site, deployed)
    assert list_hosts(propose(site, LeaveTunnel(ALL_AT_ONCE))[0], RememberDecline) == declining
