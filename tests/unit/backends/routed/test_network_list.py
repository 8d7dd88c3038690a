"""A routed fleet keeps one list of networks, whichever hosts are away and whatever they remember."""

from __future__ import annotations

from dataclasses import replace
from itertools import combinations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from tests.unit.backends.routed.test_segments import DEPLOYED, make_network
from tests.unit.backends.routed.test_slices import (
    deploy_configs,
    make_routed_facts,
    read_agent_files,
    retire_dead_host,
)

from overweave.agent.model.compose_insides import COMPOSE_KEY_LABEL
from overweave.agent.model.routed_config import parse_routed_config
from overweave.agent.model.segments import MAX_SEGMENTS, format_ledger
from overweave.backends.routed.preflight import check_members
from overweave.backends.routed.segments import check_returning_hosts, plan_segments
from overweave.core.compose import ComposeProject
from overweave.core.declared_networks import COMPOSE_LABEL
from overweave.core.findings import findings_to_refusals
from overweave.deploy.declared.selection import NetworkSelection, add_selected_networks
from overweave.fleet.networks import list_networks

PROJECTS = st.sampled_from(["kilo", "lima", "zulu"])
LOOPBACK_ONLY = {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}


def plan_change(configs, hosts, add="", remove="", **wanted):
    """Plan a run with --skip-unreachable that adds or removes a project."""
    labels = {COMPOSE_LABEL: add, COMPOSE_KEY_LABEL: "default", "token": "secret"}
    network = replace(make_network(f"{add}_default"), labels=labels, **wanted)
    projects = (ComposeProject(add, (network,), (), (), ()),) if add else ()
    selection = NetworkSelection(projects, listed=False, removed=(remove,) if remove else ())
    facts, _ = add_selected_networks(make_routed_facts(configs, *hosts, skip_unreachable=True), selection)
    return plan_segments(facts, facts.fleet.networks, ahead=False)


def change(configs, hosts, **more):
    planned = plan_change(configs, hosts, **more)
    assert planned.refused == ()
    return configs | {step.host: read_agent_files(step.files) for step in planned.steps}


def list_projects(configs, hosts):
    return {network.project for network in list_networks(make_routed_facts(configs, *hosts))[1:]}


class FleetWithAbsences(RuleBasedStateMachine):
    """Up to two of five hosts are away: down, or removed as dead. They keep their settings."""

    @initialize()
    def deploy_fleet(self):
        self.up, self.down, self.dead = {1, 2, 3, 4, 5}, set(), set()
        self.configs = deploy_configs({}, *self.up)
        self.projects, self.history = {}, []

    def catch_up(self):
        facts = make_routed_facts(self.configs, *self.up, skip_unreachable=True)
        assert not findings_to_refusals([*check_members(facts), *check_returning_hosts(facts)])
        self.configs = deploy_configs(self.configs, *self.up)

    @rule(project=PROJECTS, internal=st.booleans())
    def deploy_project(self, project, internal):
        self.catch_up()
        self.configs = change(self.configs, self.up, add=project, internal=internal)
        (segment,) = {self.configs[f"host{n}"].find_segment(f"{project}_default") for n in self.up}
        if (former := self.projects.get(project)) and former.internal == internal:
            assert segment == former
        else:
            self.projects[project] = segment
            self.history.append(segment)

    @rule(project=PROJECTS)
    def remove_project(self, project):
        self.catch_up()
        self.configs = change(self.configs, self.up, remove=project)
        self.projects.pop(project, None)

    @precondition(lambda self: len(self.up) > 3)
    @rule(data=st.data(), is_dead=st.booleans())
    def lose_host(self, data, is_dead):
        host = data.draw(st.sampled_from(sorted(self.up)))
        self.up.remove(host)
        (self.dead if is_dead else self.down).add(host)
        if is_dead:
            self.configs = retire_dead_host(self.configs, f"host{host}", *self.up)

    @precondition(lambda self: self.down | self.dead)
    @rule(data=st.data())
    def return_host(self, data):
        host = data.draw(st.sampled_from(sorted(self.down | self.dead)))
        self.up.add(host)
        self.down.discard(host)
        if host in self.dead:
            self.dead.remove(host)
            self.catch_up()

    @invariant()
    def list_has_exactly_the_deployed_projects(self):
        for hosts in (self.up, [*self.dead, *self.down, *self.up]):
            assert list_projects(self.configs, hosts) == self.projects.keys()

    @invariant()
    def no_number_or_vni_is_given_twice(self):
        assert (
            len({s.number for s in self.history}) == len({s.vni for s in self.history}) == len(self.history)
        )
        assert {s for config in self.configs.values() for s in config.segments} <= set(self.history)

    @invariant()
    def no_blocks_overlap(self):
        for segments in {config.segments for config in self.configs.values()}:
            blocks = [segment.list_blocks(host)[0] for segment in segments for host in range(1, 6)]
            assert not any(one.overlaps(other) for one, other in combinations(blocks, 2))


TestFleetWithAbsences = FleetWithAbsences.TestCase
TestFleetWithAbsences.settings = settings(stateful_step_count=20)


def test_halves_that_were_changed_apart_share_no_vni_and_revive_nothing():
    configs = change(deploy_configs({}, 1, 2), (1, 2), add="zulu")
    configs = change(change(configs, (1,), remove="zulu"), (1,), add="kilo")
    for project in ("lima", "mike", "oscar"):
        configs = change(configs, (2,), add=project)
    first, second = ({segment.vni for segment in config.segments} for config in configs.values())
    assert first.isdisjoint(second)
    assert list_projects(configs, (1, 2)) == {"lima", "mike", "oscar"}
    (finding,) = check_returning_hosts(make_routed_facts(configs, 1, 2))
    assert "host1 has an outdated network kilo_default on the bridge ow-net2" in finding.seen
    assert plan_change(configs, (1, 2)).refused


def test_minority_of_the_hosts_cannot_change_the_list():
    assert "most hosts are missing" in plan_change(DEPLOYED, (1,), add="kilo").refused[0].message


def test_numbers_begin_again_when_all_are_spent():
    configs = change(DEPLOYED, (1, 2, 3), add="zulu")
    spent = {n: c._replace(ledger=c.ledger._replace(last_number=MAX_SEGMENTS)) for n, c in configs.items()}
    assert change(spent, (1, 2, 3), add="kilo")["host1"].find_segment("kilo_default").number == 2


def test_network_that_no_engine_has_is_created_again_with_its_options():
    configs = change(DEPLOYED, (1, 2, 3), add="zulu", options=LOOPBACK_ONLY)
    planned, config = plan_change(configs, (1, 2, 3)), configs["host1"]
    spec = planned.specs["zulu_default", "host1"]
    assert LOOPBACK_ONLY.items() <= spec["Options"].items()
    assert (spec["Labels"][COMPOSE_KEY_LABEL], planned.steps) == ("default", ())
    assert "secret" not in config.text() + format_ledger(config.segments, config.ledger)


@pytest.mark.parametrize(("old", "new"), [("}", ""), ('"revision":1', '"revision":"1"'), ("ids", "id")])
def test_damaged_ledger_is_refused(old, new):
    config = change(DEPLOYED, (1, 2, 3), add="zulu")["host1"]
    with pytest.raises(ValueError, match=r"settings|ledger|Expecting"):
        parse_routed_config(config.text(), format_ledger(config.segments, config.ledger).replace(old, new))
