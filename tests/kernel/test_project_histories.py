"""A stateful property test of all changes, `down` and `data`. OVERWEAVE_EXAMPLES counts its seeds."""

import os

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.adoption_history import BEGINNINGS, AdoptionHistory
from tests.kernel.project_fleet.clones import offer_git
from tests.kernel.project_fleet.disk_history import LAYOUTS, DiskHistory
from tests.kernel.project_fleet.handwork_history import HandworkHistory
from tests.kernel.project_fleet.history import History, run_history
from tests.kernel.project_fleet.hold_history import HoldHistory
from tests.kernel.project_fleet.member_history import MemberHistory
from tests.kernel.project_fleet.replica_history import ReplicaHistory
from tests.kernel.project_fleet.team_history import TeamHistory
from tests.kernel.project_fleet.trouble_history import TroubleHistory

from overweave.core.errors import Interrupted

pytestmark = pytest.mark.kernel
SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "6"))
DISK_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", len(LAYOUTS)))
ADOPTION_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", len(BEGINNINGS)))
HANDWORK_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "3"))
MEMBER_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "4"))
REPLICA_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "3"))
TEAM_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "2"))
HOLD_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "2"))
TROUBLE_SEEDS = int(os.environ.get("OVERWEAVE_EXAMPLES", "2"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_no_history_breaks_a_promise(project_hosts, seed):
    history = run_history(project_hosts, seed, 30)
    assert not history.broken, "\n".join([*history.log, *history.broken])


@pytest.mark.parametrize("seed", range(DISK_SEEDS))
def test_no_history_on_disks_of_their_own_breaks_a_promise(project_hosts, seed):
    history = run_history(project_hosts, seed, 12, DiskHistory)
    log = "\n".join([*history.log, *history.broken])
    assert not history.broken, log
    events = ("reboots without its disk", "has its disk again", "is mounted over the data")
    assert [event for event in events if event not in log] == []


@pytest.mark.parametrize("seed", range(HANDWORK_SEEDS))
def test_no_history_with_handwork_on_the_hosts_breaks_a_promise(project_hosts, seed):
    history = run_history(project_hosts, seed, 10, HandworkHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])


@pytest.mark.parametrize("seed", range(ADOPTION_SEEDS))
def test_no_history_that_begins_under_plain_compose_breaks_a_promise(project_hosts, seed):
    history = run_history(project_hosts, seed, 8, AdoptionHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])


@pytest.mark.parametrize("seed", range(MEMBER_SEEDS))
def test_no_history_stops_two_members_of_a_set(project_hosts, seed):
    history = run_history(project_hosts, seed, 12, MemberHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])


@pytest.mark.parametrize("seed", range(REPLICA_SEEDS))
def test_no_history_leads_a_write_to_the_data_of_another_replica(project_hosts, seed):
    history = run_history(project_hosts, seed, 10, ReplicaHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])
    assert history.detours


@pytest.mark.parametrize("seed", range(HOLD_SEEDS))
def test_no_history_leaves_a_hold_for_more_than_a_minute(project_hosts, seed):
    history = run_history(project_hosts, seed, 8, HoldHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])
    assert history.orphans


@pytest.mark.parametrize("seed", range(TROUBLE_SEEDS))
def test_no_history_with_a_full_disk_or_a_crash_loop_leaves_a_service_down(project_hosts, seed):
    history = run_history(project_hosts, seed, 3, TroubleHistory)
    log = "\n".join([*history.log, *history.broken])
    assert not history.broken, log
    assert len({*history.troubles}) == 2, log


@pytest.mark.parametrize("seed", range(TEAM_SEEDS))
def test_no_history_with_several_checkouts_loses_a_file_or_opens_a_port(
    project_hosts, seed, tmp_path, monkeypatch
):
    offer_git(tmp_path / "bin", monkeypatch)
    history = run_history(project_hosts, seed, 8, TeamHistory)
    assert not history.broken, "\n".join([*history.log, *history.broken])


def test_rollback_of_one_service_starts_no_database_that_was_renamed(project_hosts, tmp_path):
    history = History(project_hosts, tmp_path, 0)
    history.checkout.mount = "/mnt/pg:/data"
    for version in (1, 2):
        history.checkout.version = version
        history.checkout.write()
        history.run_change(["up"], cuts=0)
    history.checkout.service = "pg"
    history.checkout.write()
    steps = tool.plan_words(project_hosts, history.folder, "--use-data pg").plan.steps
    with pytest.raises(Interrupted):
        tool.run_steps(project_hosts, steps, (len(steps) - 1, 0))
    history.is_settled = False
    history.run_change(["rollback", "api"], cuts=0)
    assert ([c.service for _, c in history.list_running("db")], history.broken) == (["pg"], [])
