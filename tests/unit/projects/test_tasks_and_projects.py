"""A task that can take something from the hosts looks at the projects first."""

import json

import pytest
from tests.golden.sessions import open_session
from tests.unit.operations import sites

from overweave.agent.model.compose_insides import PROJECT_LABEL
from overweave.agent.model.placement import DataPlace
from overweave.agent.model.record_format import FORMAT_VERSION, make_empty_record
from overweave.core.command import CommandResult
from overweave.core.errors import OverweaveError, Refused
from overweave.operations.deploy import Deploy
from overweave.operations.destroy import DestroyOverlay
from overweave.operations.hosts import RemoveDeadHost, RemoveHost, ReplaceHost
from overweave.operations.migrate.operation import Migrate
from overweave.remote.facts.installed import projects
from overweave.remote.facts.installed.monitor import SOCKET_FILES

DATA = {
    "volume:shop_data": DataPlace(
        mounts=[["web", "/data"]], image="", hosts=["host2"], next=[], replaces="", outdated=[]
    )
}
LOSSES = [
    "The data of shop was on host2: shop_data. Restore it from a backup.",
    "shop lacks its web of host2 until `overweave up` places them.",
]


def propose(operation, site):
    return operation.propose(open_session(site, is_dry_run=True))


def test_remove_host_refuses_one_with_a_placed_service():
    with pytest.raises(Refused, match="these services are placed here: shop/web") as refused:
        propose(RemoveHost("host2"), sites.make_swarm())
    assert "`overweave drain host2 --move-data --move-published`" in refused.value.hint


def test_remove_host_warns_of_data_that_only_it_has():
    site = sites.add_project(sites.make_swarm(), services={"web": ["host1"]}, data=DATA)
    assert [*propose(RemoveHost("host2"), site).warnings] == [
        "The data of shop stays on host2, and no other host has it: shop_data."
    ]


def test_removal_of_a_dead_host_warns_of_its_data_and_services():
    site = sites.lose_hosts(sites.add_project(sites.make_swarm(), data=DATA), "host2")
    assert [*propose(RemoveDeadHost("host2"), site).warnings] == LOSSES


def test_replace_host_warns_of_the_data_and_services_of_the_old_machine():
    site = sites.add_project(sites.make_swarm_with_a_replaced_machine(), data=DATA)
    assert [*propose(ReplaceHost("host2"), site).warnings] == LOSSES


def test_destroy_overlay_refuses_a_running_project_and_names_the_way_to_take_it_down():
    site = sites.make_swarm()
    site.boxes["host1"].containers["shop-web-1"] = ["web", True, {PROJECT_LABEL: "shop"}, ["overweave"]]
    with pytest.raises(OverweaveError, match="shop-web-1") as refused:
        propose(DestroyOverlay(), site)
    assert any("`overweave down -p shop`" in line for line in refused.value.also)


def test_deployment_refuses_to_remove_the_monitors_that_feed_a_socket_in_use():
    site = sites.add_project(sites.make_swarm(monitor=True), fleet_socket=["proxy"])
    site.boxes["host1"].monitor_files |= dict.fromkeys(SOCKET_FILES, "")
    site.wanted |= {"monitor": False}
    with pytest.raises(Refused, match="proxy of project shop would lose the fleet socket"):
        raise propose(Deploy(), site).refusal


def test_migrate_warns_of_a_project_that_spans_hosts():
    assert [*propose(Migrate("swarm"), sites.make_consul_site()).warnings] == [
        "Until all hosts have moved, the services of shop can't all reach each other."
    ]


def test_damaged_record_is_named_and_does_not_hide_the_others():
    whole, newer = (
        json.dumps(make_empty_record()),
        json.dumps(make_empty_record() | {"version": FORMAT_VERSION + 1}),
    )
    lines = f"blog {{\nshop {whole}\nnews {newer}\n"
    results = [
        CommandResult(query, 0, text, "")
        for query, text in zip(projects.question.queries, (lines, ""), strict=True)
    ]
    found = projects.question.parse(results)
    assert ([*found.records], found.unreadable) == (["shop"], ("blog", "news"))
