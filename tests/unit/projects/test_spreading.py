"""Where `up --spread` places services, and what a plan says of a placement."""

import random

import pytest
from rich.console import Console, Group
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.record_format import make_empty_record
from overweave.cli.report.projects import render_placements
from overweave.cli.report.site_addresses import render_other_ports
from overweave.core.compose import ListedMembers
from overweave.core.errors import Refused
from overweave.projects.data.choices import Choices
from overweave.projects.data.rules import Answer
from overweave.projects.hosts.replicas import choose_host_count
from overweave.projects.survey.facts import DataState, HostState

PLAIN, PROXY = "{image: x}", "{image: x, ports: ['80:80']}"
WEB = "{image: x, deploy: {replicas: 3}}"
ETCD = {f"e{n}": f"{{image: etcd, ports: ['{n}379:2379'], volumes: ['d{n}:/d']}}" for n in (1, 2, 3)}
SHARING = {
    "main": "{image: x, ports: ['5678:5678'], volumes: ['d1:/home']}",
    "worker": "{image: x, volumes: ['d1:/home']}",
}


@pytest.fixture
def plan(tmp_path):
    def plan_services(services, *, placed=None, sets=(), divided=(), hosts="abc", drained="", **intent):
        lines = "".join(f"  {name}: {body}\n" for name, body in services.items())
        volumes = "{d1: , d2: , d3: , nfs: {driver_opts: {type: nfs, device: ':/x'}}}"
        bundle = read_files(tmp_path, {"compose.yaml": f"name: shop\nservices:\n{lines}volumes: {volumes}\n"})
        placement = make_empty_record()["placement"]
        if placed:
            recorded = {name: [*own] for name, own in placed.items()}
            placement |= {"serial": 1, "written": 1, "services": recorded, "divided": [*divided]}
            placement["members"] = [*sets]
        states = {
            host: HostState(
                make_host(folder="/srv/overweave/shop", placement=placement).record,
                drain=Drain(former={}, stopped={}) if host in drained else None,
            )
            for host in hosts
        }
        return plan_for_states(bundle, states, **intent)

    return plan_services


def list_hosts(project):
    return {name: "".join(hosts) for name, hosts in project.hosts.items()}


def render(renderables):
    console = Console(width=200)
    with console.capture() as captured:
        console.print(Group(*renderables))
    return captured.get()


def test_new_project_keeps_its_port_on_the_first_host_and_says_why(plan):
    project = plan({"proxy": PROXY, "web": WEB, "db": "{image: d, volumes: ['d1:/d']}"}, spreads=True)
    assert {name: ("".join(hosts), why) for name, (hosts, why) in project.places.items()} == {
        "proxy": ("a", "it publishes a port, and that is the first host"),
        "web": ("abc", "its 3 replicas are divided among them"),
        "db": ("b", "no host has fewer other services"),
    }
    assert project.bundle.services["web"].replicas == 1


def test_new_members_go_apart_although_they_publish_ports(plan):
    project = plan(ETCD | {"proxy": PROXY}, spreads=True)
    assert sorted(list_hosts(project)[name] for name in ETCD) == ["a", "b", "c"]
    assert not project.notes


@pytest.mark.parametrize(
    ("body", "why"),
    [
        ("volumes: ['d1:/d']", "it has data there"),
        ("ports: ['81:80']", "it publishes a port there"),
        ("volumes: ['/var/run/docker.sock:/s']", "it needs /var/run/docker.sock there"),
        ("network_mode: host", "it uses its host's network there"),
        ("devices: ['/dev/dri']", "it needs /dev/dri there"),
        ("volumes: ['/etc/localtime:/etc/localtime:ro']", ""),
        ("volumes: ['nfs:/d']", ""),
    ],
)
def test_placed_service_moves_only_if_nothing_binds_it_to_its_host(plan, body, why):
    services = {"proxy": PROXY, "app": f"{{image: y, {body}}}"}
    place = plan(services, placed={"proxy": "a", "app": "a"}, spreads=True).places["app"]
    assert place == ((("a",), why) if why else (("b",), "no host has fewer other services"))


def test_wishes_drained_hosts_and_jobs_are_respected(plan):
    services = {
        "web": WEB,
        "api": WEB,
        "job": PLAIN,
        "app": "{image: x, depends_on: {job: {condition: service_completed_successfully}}}",
    }
    project = plan(services, hosts="abcd", drained="b", wishes={"api": ["a"]}, spreads=True)
    assert list_hosts(project) == {"web": "acd", "api": "a", "job": "a", "app": "c"}
    assert project.bundle.services["api"].replicas == 3


def test_tied_replicas_stay_together(plan):
    services = {"web": WEB, "side": "{image: x, pid: 'service:web'}", "proxy": PROXY}
    assert list_hosts(plan(services, spreads=True)) == {"web": "b", "side": "b", "proxy": "a"}


@pytest.mark.parametrize(
    ("replicas", "available", "count"), [(3, 3, 3), (2, 3, 2), (4, 3, 2), (6, 3, 3), (5, 3, 3), (3, 1, 1)]
)
def test_replicas_take_the_hosts_that_divide_them_best(replicas, available, count):
    assert choose_host_count(replicas, available) == count


def test_uneven_share_is_rounded_up_with_a_warning(plan):
    assert plan({"web": WEB}, hosts="ab", spreads=True).notes == [
        "web gets 4 replicas in place of 3, since each of its 2 hosts gets the same number"
    ]


def test_replicas_on_hosts_that_the_user_once_chose_still_count_for_each(plan):
    project = plan({"web": WEB}, placed={"web": "ab"}, spreads=True)
    assert (list_hosts(project), project.bundle.services["web"].replicas) == ({"web": "ab"}, 3)


@pytest.mark.parametrize("seed", range(30))
def test_spreading_again_changes_nothing(plan, seed):
    chance = random.Random(seed)
    kinds = [PLAIN, "{image: x, scale: 2}", "{image: x, scale: 4}", "{image: x, network_mode: host}"]
    services = {f"s{n}": chance.choice(kinds) for n in range(chance.randint(1, 7))}
    services |= chance.choice([{}, ETCD, SHARING])
    hosts = "abcd"[: chance.randint(2, 4)]
    placed = {
        name: chance.choice(hosts) for name in services if name not in SHARING and chance.random() < 0.4
    }
    first = plan(services, placed=placed, hosts=hosts, spreads=True)
    second = plan(services, placed=first.hosts, divided=first.bundle.divided, hosts=hosts, spreads=True)
    assert (second.hosts, second.bundle.divided) == (first.hosts, first.bundle.divided)


@pytest.mark.parametrize(
    ("services", "intent", "line"),
    [
        ({"proxy": PROXY, "app": PLAIN}, {}, "runs on b, c: `--spread` places the services apart"),
        ({"proxy": PROXY, "app": PLAIN}, {"spreads": True}, "runs on c: `--place SERVICE=HOST` uses one"),
        ({"proxy": PROXY}, {}, "runs on b, c: `--place SERVICE=HOST` uses one"),
    ],
)
def test_plan_names_the_hosts_that_stay_empty(plan, services, intent, line):
    assert f"no service of shop {line}" in render(render_placements([plan(services, **intent)]))


def test_default_placement_stays_and_warns_of_members_on_one_host(plan):
    project = plan(ETCD)
    assert {*list_hosts(project).values()} == {"a"}
    (note,) = project.notes
    assert "e1, e2, e3" in note
    assert note.endswith("`--spread` places them apart")
    assert not plan(ETCD, hosts="a").notes


def test_tie_names_its_cause_and_the_port_that_it_moves(plan):
    project = plan(SHARING, wishes={"worker": ["b"]})
    tie = "it is tied to worker: main and worker share the volume d1"
    assert project.places["main"] == (("b",), tie)
    assert project.notes == [f"main publishes port 5678 on b, because {tie}"]
    assert render(render_other_ports([project], {}, {"b": "10.0.0.2"})) == (
        "shop publishes 10.0.0.2:5678 (main)\n"
    )
    with pytest.raises(Refused, match="which moves the published ports of main"):
        plan(SHARING, placed=dict.fromkeys(SHARING, "a"), wishes={"worker": ["b"]})


@pytest.mark.parametrize(
    ("services", "placed"),
    [
        (SHARING, None),
        (SHARING, {"worker": "bc"}),
        (SHARING | {"worker": "{image: x, network_mode: 'service:main'}"}, None),
    ],
    ids=["a shared volume", "a new service beside one on two hosts", "a tie to a service with data"],
)
def test_tied_services_with_data_are_not_doubled_unasked(plan, services, placed):
    with pytest.raises(
        Refused, match="b, c would each run them with a separate copy of the volume shop_d1"
    ) as raised:
        plan(services, placed=placed, wishes={"worker": ["b", "c"]})
    assert all(
        way in raised.value.hint for way in ("--place main=b --place worker=b", "NFS", "--no-members main")
    )


@pytest.mark.parametrize(
    "intent", [{"choices": Choices({Answer.SEPARATE: ["main"]})}, {"members": ListedMembers((("main",),))}]
)
def test_inventory_can_accept_a_copy_on_each_host(plan, intent):
    project = plan(SHARING, wishes={"worker": ["b", "c"]}, **intent)
    assert list_hosts(project) == {"main": "bc", "worker": "bc"}
    assert not any("separate copy" in note for note in project.notes)


def test_shared_nfs_volume_doubles_nothing(plan):
    services = {name: body.replace("d1:", "nfs:") for name, body in SHARING.items()}
    assert list_hosts(plan(services, wishes={"worker": ["b", "c"]})) == {"main": "a", "worker": "bc"}


def test_path_on_a_file_server_is_one_copy_only_if_each_host_has_mounted_that(tmp_path):
    text = "name: shop\nservices: {web: {image: x, volumes: ['/mnt/uploads:/uploads']}}"
    bundle = read_files(tmp_path, {"compose.yaml": text})
    record = make_host(folder="/srv/overweave/shop").record
    states = {
        host: HostState(record, data=dict.fromkeys(bundle.storage, DataState(is_shared=host != "c")))
        for host in "abc"
    }
    assert plan_for_states(bundle, states, wishes={"web": ["a", "b"]}).members == []
    with pytest.raises(Refused, match="a, c would each run web with a separate copy of /mnt/uploads"):
        plan_for_states(bundle, states, wishes={"web": ["a", "c"]})


def test_group_that_is_doubled_already_keeps_running_with_a_warning(plan):
    project = plan(SHARING, placed=dict.fromkeys(SHARING, "bc"), sets=[["main"], ["worker"]])
    assert list_hosts(project) == {"main": "bc", "worker": "bc"}
    (note,) = project.notes
    assert "b, c each run them with a separate copy of the volume shop_d1" in note
