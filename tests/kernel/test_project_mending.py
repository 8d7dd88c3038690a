"""What changes under a container without Compose's notice is seen, and the printed remedy ends it."""

import json
import re

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.project_fleet.networks import KINDS, Endpoint, Overlay
from tests.kernel.test_project_addresses import START_FIRST, Site
from tests.kernel.test_project_data import Shop
from tests.kernel.test_project_health import ask_monitor

from overweave.core.errors import OverweaveError

pytestmark = pytest.mark.kernel
MAC = "02:42:ac:11:65:43"


def list_findings(shop):
    return [f for f in tool.list_findings(tool.open_session(shop.hosts)) if f.check.startswith("placement.")]


def cure(shop, check, severity, words):
    """Expect one finding, type the command in its fix, and expect none."""
    (finding,) = list_findings(shop)
    assert (finding.check, finding.severity, words in finding.seen) == (check, severity, True), finding
    shop.type(re.findall("`overweave (.*?)`", finding.fix)[0])
    assert list_findings(shop) == []
    assert not shop.plan().projects[0].reasons


def list_runs(shop):
    return {c.name: (c.id, c.starts, c.state) for host in shop.hosts for c in host.engine.containers}


def forget_shapes(shop):
    """Make the records those of an earlier version."""
    for host in shop.hosts:
        path = host.engine.locate("/srv/overweave/.state/shop.json")
        record = json.loads(path.read_text())
        for last in record["started"].values():
            del last["shape"]
        path.write_text(json.dumps(record))


@pytest.mark.parametrize("kind", ["overlay", "routed"])
def test_container_that_was_recreated_by_hand_is_a_warning_until_it_is_pinned(project_hosts, tmp_path, kind):
    site = Site(project_hosts, tmp_path, KINDS[kind](NETWORK))
    site.b.engine.recreate_container(site.find(site.b, "api"))
    assert not site.plan().projects[0].reasons
    cure(site, "placement.unpinned", "warning", "service api of project shop has no lasting address")


@pytest.mark.parametrize("settings", [{}, START_FIRST], ids=["stop-first", "start-first"])
def test_up_gives_a_service_its_name_again_and_keeps_it_on_a_further_network(
    project_hosts, tmp_path, settings
):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK), **settings)
    Overlay("further", "10.0.9.0/24").add_hosts(site.hosts)
    api = site.find(site.b, "api")
    api.endpoints["further"] = Endpoint(["mine"])
    site.b.engine.restart_container(api)
    (finding,) = list_findings(site)
    assert (finding.severity, site.plan().projects[0].reasons) == ("warning", {})
    (note,) = site.plan("--force-recreate").projects[0].notes
    assert note.endswith("is also on the network further: a new container won't keep that")

    api.endpoints[NETWORK].aliases = []
    (finding,) = list_findings(site)
    assert (finding.severity, finding.fix) == ("error", "`overweave up -p shop` mends it")
    assert ask_monitor(site.b) == [["placement.differs", True, finding.seen]]
    assert (
        f"{api.name} on b lacks the name api on {NETWORK}: it is recreated" in site.plan().projects[0].notes
    )
    site.type("up")
    aliases = {name: found.aliases for name, found in site.find(site.b, "api").endpoints.items()}
    assert aliases == {NETWORK: ["api"], "further": ["mine"]}


def test_project_of_an_earlier_version_is_judged_and_taken_over_with_nothing_recreated(
    project_hosts, tmp_path
):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK), networks={"default": {"aliases": ["www"]}})
    forget_shapes(site)
    before, endpoint = list_runs(site), site.find(site.b, "api").endpoints[NETWORK]
    assert list_findings(site) == []
    site.type("up")
    assert (list_runs(site), site.plan().plan.steps) == (before, ())
    endpoint.aliases = ["api"]
    cure(site, "placement.differs", "error", "lacks the name www")
    forget_shapes(site)
    site.find(site.b, "api").endpoints[NETWORK].aliases = []
    cure(site, "placement.differs", "error", "lacks the name api")


def test_up_recreates_a_container_whose_network_was_made_anew(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, network := Overlay(NETWORK))
    site.find(site.b, "api").is_running, network.id = False, "another"
    for container in network.list_members():
        if container.is_running:
            container.endpoints[NETWORK].network_id = network.id
    cure(site, "placement.missing", "error", f"a network {NETWORK} that its host no longer has")


def test_container_keeps_its_mac_address_through_an_update_and_a_restart(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK), networks={"default": {"mac_address": MAC}})
    site.write_release()
    site.type("up")
    site.find(site.b, "api").is_running = False
    site.type("up")
    endpoint = site.find(site.b, "api").endpoints[NETWORK]
    assert (endpoint.describe()["MacAddress"], list_findings(site)) == (MAC, [])
    endpoint.mac = ""
    assert not site.plan().plan.steps
    cure(site, "placement.differs", "warning", f"in place of {MAC}")


def test_up_recreates_a_container_whose_end_docker_has_missed(project_hosts, tmp_path):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK))
    site.find(site.b, "api").sandbox.close()
    cure(site, "placement.differs", "error", "has no process, although Docker lists it as running")


def test_advice_brings_a_removed_container_back_after_a_rollback_and_leaves_a_stopped_one(
    project_hosts, tmp_path
):
    site = Site(project_hosts, tmp_path, Overlay(NETWORK))
    site.write_release()
    site.type("up")
    site.type("rollback")
    site.b.do("docker rm --force shop-api-1")
    (finding,) = list_findings(site)
    site.a.do("docker stop shop-proxy-1")
    site.type(re.findall("`overweave (rollback.*?)`", finding.fix)[0])
    assert (site.find(site.b, "api").is_running, site.find(site.a, "proxy").is_running) == (True, False)


def fail_to_replace(shop, command, *, can_remove):
    """Run a command during which the database can't be stopped, and return the error's text."""

    def refuse(*_):
        raise DockerError("containerd does not answer")

    engine = shop.c.engine
    engine.on_replace = refuse
    engine.on_command = lambda words: can_remove or words[0] != "rm" or refuse()
    with pytest.raises(OverweaveError) as caught:
        shop.type(command)
    engine.on_replace = engine.on_command = lambda _: None
    return f"{caught.value} {caught.value.hint}"


def test_database_that_compose_has_failed_to_replace_runs_on_untouched(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop").start()
    before = list_runs(shop)
    text = fail_to_replace(shop, "up --force-recreate db", can_remove=True)
    assert ("stays at the new version" in text, "is back at release 1" in text) == (False, True), text
    assert (list_runs(shop), list_findings(shop), shop.plan().projects[0].reasons) == (before, [], {})


@pytest.mark.parametrize("task", ["up", "restart"])
def test_half_replaced_container_goes_before_compose_is_called(project_hosts, tmp_path, task):
    shop = Shop(project_hosts, tmp_path / "shop").start()
    before, old = list_runs(shop), shop.find(shop.c)
    text = fail_to_replace(shop, "up --force-recreate db", can_remove=False)
    assert "stays at the new version" not in text
    assert any(f"{old.id[:12]}_shop-db-1 is left over" in finding.seen for finding in list_findings(shop))
    if task == "up":
        shop.type("up")
        assert (list_runs(shop), list_findings(shop)) == (before, [])
    else:
        tool.run_steps(shop.hosts, tool.list_restart_steps(shop.hosts, "db"))
        assert shop.c.engine.containers == [old]


def test_successor_that_was_never_renamed_gets_its_name_before_it_starts(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop").start()
    shop.type("up --force-recreate db")
    successor = shop.find(shop.c)
    successor.is_renamed = successor.is_running = False
    shop.type("up")
    assert (shop.find(shop.c), successor.name, successor.is_running) == (successor, "shop-db-1", True)
    successor.is_renamed = False
    cure(shop, "placement.differs", "warning", "should be called shop-db-1")


def test_up_after_a_failed_first_one_announces_no_restart_of_what_runs(project_hosts, tmp_path):
    shop = Shop(project_hosts, tmp_path / "shop")
    shop.folder.mkdir()

    def write(**environment):
        follower = {"image": "web", "depends_on": {"db": {"condition": "service_started", "restart": True}}}
        services = {
            "api": {"image": "api", "environment": environment},
            "db": {"image": "db"},
            "web": follower,
        }
        (shop.folder / "compose.yaml").write_text(json.dumps({"services": services}))

    write(CRASH="1")
    with pytest.raises(OverweaveError, match="api has exited"):
        shop.type("up --place=api=a --place=db=a --place=web=a")
    write()
    before, planned = list_runs(shop), shop.plan()
    (project,) = planned.projects
    assert (project.outcomes, project.strategies) == ({"started": ["api"], "unchanged": ["db", "web"]}, {})
    assert not any(step.restarts for step in planned.plan.steps)
    shop.type("up")
    assert {name for name, _ in before.items() ^ list_runs(shop).items()} == {"shop-api-1"}
    assert not shop.plan().plan.steps
