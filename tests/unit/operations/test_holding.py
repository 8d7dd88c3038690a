"""`stop --skip-unreachable` records the hold, and then shuts the lost host out."""

from copy import deepcopy
from dataclasses import replace

from tests.golden.sessions import open_session
from tests.unit.operations import sites
from tests.unit.operations.promises import Expected, Reach, check_promises

from overweave.network.planning.fence import SetFence
from overweave.operations.holding import HoldServices
from overweave.operations.services import StopProjectServices
from overweave.projects.steps.records import RecordPlacement
from overweave.projects.survey.facts import HostState
from overweave.remote.steps import RemoveNode

ANSWERING = ("host1", "host2", "host3")


def open_skipping_session(site, **options):
    return replace(open_session(site, *ANSWERING, **options), wanted=open_session(site).wanted)


def make_operation(site):
    states = {host: HostState(site.boxes[host].projects.records[sites.PROJECT]) for host in ANSWERING}
    return HoldServices(StopProjectServices(lambda: {sites.PROJECT: states}, ("db",)))


def test_hold_is_recorded_before_its_host_is_fenced_and_removed():
    site = sites.make_swarm_with_a_lost_service()
    steps = make_operation(site).propose(open_skipping_session(site)).plan.steps
    assert [*dict.fromkeys(map(type, steps))][:3] == [RecordPlacement, SetFence, RemoveNode]
    placement = steps[0].fields["placement"]
    assert (placement["held"], placement["abandoned"]) == (["db"], {"db": ["host4"]})


def test_hold_changes_only_what_it_has_shown():
    site = sites.make_swarm_with_a_lost_service()
    check_promises(
        lambda session: make_operation(site),
        lambda **options: open_skipping_session(site, **options),
        lambda: deepcopy({key: value for key, value in vars(site).items() if key != "issued"}),
        Expected(translates=False, reach=Reach.FIRST_PLAN),
        sites.PROJECT,
    )
