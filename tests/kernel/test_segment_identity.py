"""A host with an outdated network exchanges nothing with the newer one."""

import pytest
from tests.kernel.namespaces import assert_arrives, assert_dropped
from tests.kernel.resolvers import UPSTREAM, add_engine_resolver, await_answer, resolve_name
from tests.kernel.routed_fleet import Fleet
from tests.kernel.test_segments import BACK, FRONT

from overweave.agent.model.segments import IDENTITIES, SegmentLedger, format_ledger
from overweave.backends.routed.facts.routed import LEDGER

pytestmark = pytest.mark.kernel


@pytest.mark.parametrize("outdated_id", [0, IDENTITIES[1]], ids=["released format", "with an id"])
def test_same_name_number_and_subnet_connect_only_with_the_same_identity(stack, outdated_id):
    fleet = Fleet(stack, segments=(FRONT, BACK))
    for host, front_id in zip(fleet.hosts, (outdated_id, IDENTITIES[2]), strict=True):
        segments = (FRONT._replace(id=front_id), BACK._replace(id=IDENTITIES[-1]))
        host.find_file(LEDGER).write_text(format_ledger(segments, SegmentLedger()))
    fleet.start_agents()
    split, joined = (
        [add_engine_resolver(host.run(f"c{host.config.number}", segment=segment)) for host in fleet.hosts]
        for segment in (FRONT, BACK)
    )
    for client, server in ((0, 1), (1, 0)):
        await_answer(joined[client], f"c{server + 1}", joined[server].address)
        assert_arrives(joined[client], joined[server])
        assert resolve_name(split[client], f"c{server + 1}", "A") == {UPSTREAM}
        assert_dropped(split[client], split[server])
