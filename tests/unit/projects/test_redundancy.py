"""What the rule says of sets and replicas that have lost a part, or share a host."""

from itertools import permutations

import pytest

from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.health import judge_project
from overweave.agent.model.host_health import HostHealth
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.vitals import Vitals
from overweave.agent.monitor.project_watch import judge_groups
from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import Matrix, PairResult
from overweave.projects.check.redundancy import warn_of_crowded_hosts, warn_of_lost_redundancy
from overweave.projects.survey.facts import HostState

ETCD = {"etcd1": ["a"], "etcd2": ["b"], "etcd3": ["c"]}
STARTING, SICK, WITH_PORT = {"health": "starting"}, {"health": "unhealthy"}, {"is_entrance": True}


def make_states(services, hosts="abc", *, is_set=True, drained="", **vitals_by_host):
    states = {}
    for host in hosts:
        record = make_empty_record() | {"host": host}
        record["placement"] |= {"serial": 1, "services": services, "stateful": [*services]}
        record["placement"]["members"] = [[*services]] * is_set
        own = [name for name, placed in services.items() if host in placed]
        vitals = [Vitals("shop", n, f"shop-{n}-1", **vitals_by_host.get(host, {})) for n in own]
        drain = Drain(former={}, stopped={}) if host in drained else None
        states[host] = HostState(record, health=HostHealth(vitals), drain=drain)
    return states


def list_serving(states):
    return {host: state.health.serving for host, state in states.items()}


def describe_losses(states, lost_hosts=""):
    return [finding.seen for finding in warn_of_lost_redundancy("shop", states, lost_hosts)]


def list_errors(states):
    serving = list_serving(states)
    found = (a for s in states.values() for a in judge_project("shop", s.record, s.health, serving))
    return [ailment.line for ailment in found if ailment.is_error]


def test_whole_set_gets_no_warning_also_with_published_ports():
    assert describe_losses(make_states(ETCD, a=WITH_PORT, b=WITH_PORT)) == []


def test_member_of_a_silent_host_is_named_with_what_the_next_loss_means():
    assert describe_losses(make_states(ETCD, "ab"), "c") == [
        "the set etcd1, etcd2, etcd3 of project shop has lost etcd3 on c (no answer): 2 of its 3 members "
        "serve; it is no longer redundant if it needs a majority, which the next loss would end"
    ]


def test_healthy_replica_of_a_cut_off_host_is_lost():
    states = make_states({"web": ["a", "b"], "api": ["a", "c"]}, is_set=False)
    (found,) = warn_of_lost_redundancy("shop", states, "", cut_off="b")
    assert found.seen == (
        "service web of project shop has lost web on b (cut off): 1 of its 2 replicas serves; it is no "
        "longer redundant, and the loss of a would leave none"
    )
    assert found.fix.startswith("bring b back")


@pytest.mark.parametrize(
    ("groups", "cut_off"),
    [
        ("abc", ""),
        ("a bc", "a"),
        ("ab cde", "ab"),
        ("ab bc", ""),
        ("a b", ""),
        ("ab cd", ""),
        ("ab c d", "cd"),
    ],
)
def test_hosts_outside_the_largest_connected_group_are_cut_off(groups, cut_off):
    hosts = tuple(sorted({*groups} - {" "}))
    pairs = tuple(
        PairResult(a, b, {"icmp": Verdict(any({a, b} <= {*group} for group in groups.split()), "")})
        for a, b in permutations(hosts, 2)
    )
    assert Matrix("net", hosts, pairs, {}).cut_off_hosts == {*cut_off}


def test_host_that_was_not_named_is_not_taken_for_lost():
    assert describe_losses(make_states(ETCD, "ab")) == []


@pytest.mark.parametrize(
    ("hosts", "is_set", "vitals", "end"),
    [
        ("ab", False, {"b": SICK}, "serves; it is no longer redundant, and the loss of a would leave none"),
        ("abc", False, {"b": SICK}, "2 of its 3 replicas serve; the loss of another host would leave 1"),
        ("abc", True, {"b": SICK, "c": STARTING}, "no majority, and the loss of a would leave none"),
        ("abcde", True, {"b": STARTING}, "4 of its 5 members serve; the loss of another host would leave 3"),
    ],
)
def test_sick_and_starting_containers_do_not_count(hosts, is_set, vitals, end):
    (seen,) = describe_losses(make_states({"db": [*hosts]}, hosts, is_set=is_set, **vitals))
    assert seen.endswith(end)


def test_set_is_red_while_no_member_serves():
    member = {"db": [*"abc"]}
    assert len(list_errors(make_states(member, a=SICK, b=SICK, c=STARTING))) == 3
    assert list_errors(make_states(ETCD, a=STARTING, b=STARTING, c=STARTING))[0] == (
        "service etcd1 of project shop is of a set in which no member serves: shop-etcd1-1 has not passed "
        "its health check yet"
    )
    assert list_errors(make_states(ETCD, a=STARTING, b=STARTING, c=WITH_PORT)) == []


def test_only_the_first_serving_monitor_warns_and_only_of_hosts_that_it_has_asked():
    states = make_states(ETCD, "bc")
    serving = list_serving(states)
    assert [h for h, s in states.items() if any(judge_groups("shop", s.record, serving, "abc"))] == ["b"]
    assert not any(judge_groups("shop", states["b"].record, serving, "bc"))


def test_members_on_one_host_get_a_command_that_parts_them():
    (found,) = warn_of_crowded_hosts("shop", make_states({name: ["a"] for name in ETCD}))
    assert (found.check, found.host) == ("placement.together", "a")
    assert "`overweave up -p shop --place etcd2=b --place etcd3=c --move-data`" in found.fix


def test_members_may_share_a_host_unless_another_is_free_or_drained():
    crowded = ETCD | {"etcd3": ["a"]}
    assert not any(warn_of_crowded_hosts("shop", make_states(crowded, "ab")))
    (found,) = warn_of_crowded_hosts("shop", make_states(crowded, drained="c"))
    assert "`overweave drain c --undo`" in found.fix
