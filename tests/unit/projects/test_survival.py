"""Which hosts' loss a project would not survive, and what runs nowhere after one."""

import pytest
from tests.unit.projects.test_redundancy import ETCD, SICK, make_states

from overweave.agent.model.homeless import CUT_OFF, GONE, MISROUTED, SILENT
from overweave.projects.check.redundancy import find_homeless_services
from overweave.projects.check.survival import judge_survival

FATAL = "shop would not survive the loss of "
SAFE = "shop keeps all its services if any one host is lost"


def change_placement(states, **fields):
    for state in states.values():
        state.record["placement"].update(fields)
    return states


@pytest.mark.parametrize(
    ("services", "is_set", "line"),
    [
        (
            {"proxy": "a", "queue": "c", "db": "a", "web": "ab"},
            False,
            f"{FATAL}a (proxy, db run only there), or of c (queue runs only there)",
        ),
        ({"web": "ab"}, False, SAFE),
        (ETCD, True, f"{SAFE}, if its members take over from each other"),
        (ETCD | {"etcd3": "a"}, True, f"{FATAL}a (no majority of etcd1, etcd2, etcd3 would be left)"),
    ],
)
def test_one_line_names_each_fatal_host_with_its_reason(services, is_set, line):
    states = make_states({name: [*hosts] for name, hosts in services.items()}, is_set=is_set)
    assert judge_survival("shop", states, ()).describe() == line


def test_sick_and_lost_replicas_are_no_spare_and_jobs_need_none():
    services, line = {"web": ["a", "b"], "job": ["c"]}, f"{FATAL}a (web runs only there)"
    sick = change_placement(make_states(services, is_set=False, b=SICK), jobs=["job"])
    lost = change_placement(make_states(services, "ac", is_set=False), jobs=["job"])
    assert [judge_survival("shop", s, h).describe() for s, h in ((sick, ""), (lost, "b"))] == [line, line]
    assert judge_survival("shop", lost, "").describe() == SAFE
    assert judge_survival("shop", lost, "ab") is None


def test_service_runs_nowhere_once_all_its_hosts_are_absent_unless_it_is_held_or_a_job():
    states = change_placement(make_states({"web": ["b", "c"]}, is_set=False), stateful=[])
    assert not any(find_homeless_services("shop", states, {"b": SILENT}))
    (found,) = find_homeless_services("shop", states, absences := {"b": SILENT, "c": CUT_OFF})
    assert found.seen.endswith("runs nowhere: b does not answer, c is cut off from the other hosts")
    assert "power it off; then `overweave up -p shop --skip-unreachable --place web=a`" in found.fix
    (found,) = find_homeless_services("shop", states, {"b": SILENT, "c": MISROUTED})
    assert found.fix == "it needs no other host: the fix for c in this report brings it back"
    (found,) = find_homeless_services("shop", states, dict.fromkeys("bc", GONE))
    assert "`overweave up -p shop --place web=a --start-empty web`" in found.fix
    for fields in ({"held": ["web"]}, {"held": [], "jobs": ["web"]}, {"jobs": [], "is_down": True}):
        assert not any(find_homeless_services("shop", change_placement(states, **fields), absences))


def test_fellows_stand_in_for_a_lost_member_only_by_the_users_word():
    states = make_states(ETCD, "ab", drained="a")
    (found,) = find_homeless_services("shop", states, {"c": SILENT})
    assert ("--place etcd3=b" in found.fix, "under `members:`" in found.fix) == (True, True)
    change_placement(states, listed_members=[[*ETCD]])
    assert not any(find_homeless_services("shop", states, {"c": SILENT}))
