"""What a plan and a result say of holds, and how the inventory declines them."""

import io
from dataclasses import replace

import pytest
from tests.unit.projects.address_surveys import FIRST, make_endpoint, make_fleet, make_stranger
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.agent.model.record_format import complete_record, make_empty_record
from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.report.holds import ended_holds_to_json, render_ended_holds, render_outlook
from overweave.cli.report.projects import placements_to_json, render_placements
from overweave.cli.report.terminal import SafeConsole
from overweave.core.compose import DeclinedHolds
from overweave.core.errors import InventoryError, UsageError
from overweave.inventory.load import parse_fleet
from overweave.projects.addresses.holds import EndedHold
from overweave.projects.change.network_stops import add_network_stops
from overweave.projects.change.plan import ChangePlan
from overweave.projects.planning.holds import Stop, foresee_holds
from overweave.projects.steps.services import ServiceStep
from overweave.remote.steps import CreateNetwork, Stage, make_plan
from overweave.remote.steps.endpoints import DetachContainer

EMPTY = make_empty_record()["placement"]


def make_state(*, ports="", is_attached=True, listens=True, unprotected=None, **record):
    """Return a host on which web runs beside a stranger."""
    endpoints = [make_stranger(), *[make_endpoint("web", FIRST, project="myshop")] * is_attached]
    survey = make_fleet(endpoints, {}).surveys["a"] | {"unprotected": unprotected or {}}
    state = make_host("web", **record)
    containers = tuple(container._replace(ports=ports) for container in state.containers)
    return replace(state, containers=containers, addresses=survey, listening={"web": {}} if listens else {})


def foresee(targets="a", away=(), placement=None, **state):
    stops = [Stop("web", "a", [*targets])]
    return foresee_holds({"a": make_state(**state)}, EMPTY | (placement or {}), stops, away)


def read_words(parts):
    output = io.StringIO()
    for part in parts:
        SafeConsole(file=output, width=200).print(part)
    return " ".join(output.getvalue().split())


def plan_update(tmp_path, state, **intent):
    bundle = read_files(tmp_path, {"compose.yaml": "services: {web: {image: x}}"})
    return plan_for_states(bundle, {"a": state}, forced=["web"], **intent)


def list_held(plan):
    steps = (step for step in plan.changes.steps if isinstance(step, ServiceStep))
    return [held.name for step in steps for held in step.holds.services]


@pytest.mark.parametrize(
    ("facts", "why"),
    [
        ({"placement": {"members": [["web"]]}}, "it is a member"),
        ({"placement": {"declines_holds": True}}, "the inventory says so"),
        ({"placement": {"hold_exceptions": ["web"]}}, "the inventory says so"),
        ({"placement": {"network_owners": {"web": "vpn"}}}, "it is in another container's network"),
        ({"is_attached": False}, "it is in its host's network, or on a local one"),
        ({"listens": False}, "it listens on no TCP port"),
    ],
)
def test_service_without_a_hold_has_a_reason(facts, why):
    assert foresee(**facts) == ([], [("web", "", why)])


@pytest.mark.parametrize(
    ("facts", "words"),
    [
        ({"ports": "80->80/tcp", "targets": "b"}, "at a published port (that changes its host)"),
        ({"ports": "80->80/tcp", "is_attached": False}, "from containers (it is in its host's network, or"),
        ({"unprotected": {"stranger": "it runs under runsc"}}, "from stranger on a (it runs under runsc)"),
        ({"away": ["c", "b"]}, "from b, c (skipped)"),
        (
            {
                "placement": {
                    "visits": EMPTY["visits"] | {"routes": {"web": [["traefik", "x.test", "/", []]]}}
                }
            },
            "through traefik (that drops the route of a stopped container)",
        ),
    ],
)
def test_plan_names_the_calls_that_a_hold_misses(facts, words):
    outlook = foresee(**facts)
    assert (outlook.services, len(outlook.gaps), outlook.covers("web")) == (["web"], 1, False)
    assert f"calls that don't wait: to web {words}" in read_words(render_outlook(outlook))


def test_service_that_does_not_start_again_is_not_mentioned():
    assert foresee(targets="") == ([], [])


@pytest.mark.parametrize("driver", ["overlay", "bridge"])
def test_callers_wait_for_the_release_of_a_service_but_not_for_its_new_network(tmp_path, driver):
    project = plan_update(tmp_path, make_state(ports="80->80/tcp", is_attached=False))
    spec = {"Driver": driver, "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
    steps = DetachContainer("a", "", "web", "net", {}), CreateNetwork("a", "", "net", spec)
    planned = ChangePlan(None, [project], project.changes, make_plan(), False, True, (), ())
    said = read_words(render_placements(add_network_stops(planned, make_plan(Stage("", steps))).projects))
    assert "stopped first: web (it has no health check) callers wait for web," in said
    assert "to web while the network changes (the hold begins later)" in said
    assert ("to web from containers" in said) == (driver == "bridge")


def test_take_over_does_not_blame_the_local_network_that_it_replaces(tmp_path):
    project = plan_update(tmp_path, make_state(is_attached=False))
    spec = {"Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}}
    steps = DetachContainer("a", "", "web", "net", {}), CreateNetwork("a", "", "net", spec)
    planned = ChangePlan(None, [project], project.changes, make_plan(), False, True, (), ())
    (corrected,) = add_network_stops(planned, make_plan(Stage("", steps))).projects
    assert corrected.holds.gaps == [("web", "while the network changes", "the hold begins later")]


def test_plan_says_who_waits_and_keeps_the_remedy_for_verbose(tmp_path):
    plan = plan_update(tmp_path, make_state(ports="80->80/tcp"))
    assert list_held(plan) == ["web"]
    assert read_words(render_placements([plan])).endswith(
        "stopped first: web (it has no health check) callers wait for web, up to 55 s; open connections "
        "are cut, and UDP does not wait --verbose says how to start web first"
    )
    assert placements_to_json([plan])[0]["holds"] == {"services": ["web"], "gaps": []}
    token = VERBOSITY.set(Verbosity.VERBOSE)
    try:
        assert "to start web first: a `healthcheck:`" in read_words(render_placements([plan]))
    finally:
        VERBOSITY.reset(token)


@pytest.mark.parametrize("declined", [DeclinedHolds(is_off=True), DeclinedHolds(("web",))])
def test_hosts_remember_what_the_inventory_declines_until_it_says_otherwise(tmp_path, declined):
    plan = plan_update(tmp_path, make_state(), holds=declined)
    assert not list_held(plan)
    assert (
        "down for a moment: web (it has no health check) calls that don't wait: to web (the inventory says "
        "so) to start web first: "
    ) in read_words(render_placements([plan]))
    (recorded,) = (step.fields["placement"] for step in plan.records.steps if hasattr(step, "fields"))
    state = make_state(host="a", placement=recorded)
    assert not list_held(plan_update(tmp_path, state))
    assert list_held(plan_update(tmp_path, state, holds=DeclinedHolds())) == ["web"]


def test_record_of_an_earlier_release_declines_nothing():
    former = {key: value for key, value in EMPTY.items() if key not in ("declines_holds", "hold_exceptions")}
    assert complete_record({"version": 2, "placement": former})["placement"] == EMPTY


def test_inventory_takes_a_flag_or_services_that_exist(tmp_path):
    def parse(holds):
        return parse_fleet(f"{{hosts: [a], compose: [{{file: x, holds: {holds}}}]}}").compose[0].holds

    assert [*map(parse, ("false", "'no'", "true", "{except: db}"))] == [
        *[DeclinedHolds(is_off=True)] * 2,
        DeclinedHolds(),
        DeclinedHolds(("db",)),
    ]
    # A list of services would read as the opposite.
    for wrong in ("[db]", "db", "{only: db}"):
        with pytest.raises(InventoryError, match="holds"):
            parse(wrong)
    with pytest.raises(UsageError, match="`holds:` names wbe, which is no service"):
        plan_update(tmp_path, make_state(), holds=DeclinedHolds(("wbe",)))


def test_result_has_the_longest_hold_of_each_service_and_those_that_were_too_short():
    holds = [
        EndedHold("web", "a", 2.04, 0, is_served=True),
        EndedHold("web", "b", 3.26, 0, is_served=True),
        EndedHold("db", "a", 54.2, 0, is_served=False),
        EndedHold("api", "a", 1, 0, is_served=False),
    ]
    assert read_words(render_ended_holds({"shop": holds})) == (
        "shop: held the callers of db for 54.2 s, of web for 3.3 s, of api for 1.0 s "
        "warning: the hold of db ran out before it answered "
        "warning: the hold of api was lifted before it answered"
    )
    assert ended_holds_to_json({"shop": holds})[1:3] == [
        {"project": "shop", "service": "web", "host": "b", "seconds": 3.3, "answered": True},
        {"project": "shop", "service": "db", "host": "a", "seconds": 54.2, "answered": False},
    ]
