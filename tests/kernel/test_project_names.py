"""A name that the user has chosen on a shared network has one owner among all projects and hosts."""

import json

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_project_data import Shop

from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError
from overweave.projects.change import kinds
from overweave.projects.change.model import Instructions

pytestmark = pytest.mark.kernel

NAMED = {"container_name": "shop-web"}
CHOICES = {
    "`container_name`": NAMED,
    "entry in `aliases`": {"networks": {"proxy": {"aliases": ["Shop-Web"]}}},
}


class Fleet(Shop):
    def __init__(self, hosts, folder, kind="overlay"):
        super().__init__(hosts, folder / "shop")
        KINDS[kind]("proxy").add_hosts(hosts)

    def write_project(self, project, service="web", **settings):
        (folder := self.folder.with_name(project)).mkdir(exist_ok=True)
        services = {service: {"image": "web", "networks": ["proxy"], **settings}}
        files = {"services": services, "networks": {"proxy": {"external": True}}}
        (folder / "compose.yaml").write_text(json.dumps(files))
        return ComposeSource(folder)

    def start_project(self, project, hosts, service="web", **settings):
        self.write_project(project, service, **settings)
        return self.type(f"up -p {project} --place={service}={hosts} --remove-orphans")

    def refuse_together(self, **settings):
        sources = [self.write_project(name, **settings) for name in ("shop", "drill")]
        session = tool.open_session(self.hosts)
        with pytest.raises(OverweaveError) as raised:
            tool.run_change(session, kinds.for_up(session.wanted, sources, kinds.UpRequest(), Instructions()))
        return str(raised.value)

    def list_services(self):
        return {
            f"{c.project}@{host.name}" for host in self.hosts for c in host.engine.containers if c.project
        }


@pytest.fixture
def fleet(project_hosts, tmp_path):
    return Fleet(project_hosts, tmp_path)


@pytest.mark.parametrize(("kind", "key"), [*zip(("overlay", "routed"), CHOICES, strict=True)])
def test_second_project_is_refused_while_the_owner_spreads_and_moves(project_hosts, tmp_path, kind, key):
    fleet = Fleet(project_hosts, tmp_path, kind)
    fleet.start_project("shop", "a,b", **CHOICES[key])
    fleet.start_project("shop", "b", **CHOICES[key])
    fleet.find(fleet.b, "web").is_running = False
    for host in "bc":
        with pytest.raises(OverweaveError, match=r"name shop-web on .* of the project shop on b") as raised:
            fleet.start_project("drill", host, **CHOICES[key])
        assert f"give web another {key}, or" in str(raised.value)
        assert raised.value.exit_code == 4
    assert fleet.list_services() == {"shop@b"}


def test_services_of_one_name_only_get_a_warning(fleet):
    fleet.start_project("shop", "a")
    (planned,) = fleet.start_project("blog", "b").planned.projects
    assert [note for note in planned.notes if "web answers to web on the network proxy, and so does" in note]
    assert fleet.list_services() == {"shop@a", "blog@b"}


def test_service_that_is_called_like_a_chosen_name_is_refused(fleet):
    fleet.start_project("shop", "a", "shop-web", **NAMED)
    with pytest.raises(OverweaveError, match="give shop-web another name under `services`"):
        fleet.start_project("drill", "c", "shop-web", container_name="drill-web")


def test_container_of_no_project_owns_its_names_unless_the_project_has_them_too(fleet):
    fleet.start_project("shop", "a", **NAMED)
    fleet.c.do("docker run --detach --name=stray --network=proxy --network-alias=shop-web busybox")
    fleet.start_project("shop", "a", **NAMED, environment=["A=1"])
    fleet.type("rollback")
    fleet.type("drain a --to b")
    assert fleet.list_services() == {"shop@b"}

    fleet.start_project("shop", "b", container_name="mended")
    with pytest.raises(OverweaveError, match="the container stray of no project on c has it"):
        fleet.type("rollback")


@pytest.mark.parametrize("settings", [*CHOICES.values(), {"hostname": "shop-web"}])
def test_two_projects_of_one_run_are_refused_once(fleet, settings):
    assert fleet.refuse_together(**settings).count("can't get the name shop-web on the network proxy") == 1
    assert not fleet.list_services()


def test_two_projects_of_one_run_need_other_container_names_on_one_host(fleet):
    refusal = fleet.refuse_together(**NAMED, networks=["default"])
    assert "a: web of shop and web of drill both have the `container_name` shop-web" in refusal
