"""A host that returns loses the containers of the services that have left it meanwhile."""

from dataclasses import replace

from tests.golden.site import Site, inventory_of

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.agent.model.record_format import make_empty_record
from overweave.deploy.project_losses import has_services
from overweave.network.planning.abandoned import plan_readmission
from overweave.projects.data.memory import make_place
from overweave.projects.hosts.skipping import find_abandoned_hosts, list_lost_hosts
from overweave.projects.survey.facts import HostState
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.installed.projects import ProjectFacts

BEFORE = make_empty_record()["placement"] | {
    "serial": 1,
    "services": dict.fromkeys(("db", "worker", "web"), ("host2",)),
    "stateful": ["db"],
}


def place_without_host2(*moved):
    services = BEFORE["services"] | {name: ["host1"] for name in moved}
    abandoned = find_abandoned_hosts(BEFORE, services, (), {"host1": HostState()})
    return BEFORE | {"serial": 2, "services": services, "abandoned": abandoned}


def test_only_a_service_with_data_has_its_former_host_shut_out():
    assert [list_lost_hosts(place_without_host2(name)) for name in ("db", "worker")] == [{"host2"}, set()]


def test_returning_host_loses_the_old_containers_of_all_services_that_have_left():
    facts = Site(inventory_of(2, backend="swarm", store={})).facts()
    record = make_empty_record() | {"host": "host1", "placement": place_without_host2("db", "worker")}
    containers = tuple(
        Container(name, "image", True, {PROJECT_LABEL: "shop", SERVICE_LABEL: name})
        for name in BEFORE["services"]
    )
    returning = facts.hosts["host2"]
    hosts = {
        "host1": replace(facts.hosts["host1"], projects=ProjectFacts({"shop": record})),
        "host2": replace(returning, engine=replace(returning.engine, containers=containers)),
    }
    steps = plan_readmission(replace(facts, hosts=hosts)).steps
    assert [(step.host, step.name) for step in steps] == [("host2", "db"), ("host2", "worker")]


def test_source_of_an_unfinished_move_is_abandoned_and_fenced_like_a_host_of_the_service():
    place = make_place([("db", "/data")]) | {"hosts": ["host2"], "next": ["host1"]}
    moving = BEFORE | {"services": {"db": ["host1"]}, "data": {"volume:data": place}}
    states = {"host1": HostState()}
    assert find_abandoned_hosts(moving, moving["services"], ["db"], states) == {"db": ["host2"]}
    assert find_abandoned_hosts(moving, moving["services"], [], states) == {}

    facts = Site(inventory_of(2, backend="swarm", store={})).facts()
    record = make_empty_record() | {"host": "host1", "placement": moving}
    hosts = {"host1": replace(facts.hosts["host1"], projects=ProjectFacts({"shop": record}))}
    assert has_services(replace(facts, hosts=hosts), ["host2"])
