"""A drain harms nothing unasked."""

import json
import re

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.core.errors import Interrupted, Refused, UsageError

pytestmark = pytest.mark.kernel
PROXY = {"proxy": {"image": "proxy", "ports": ["8080:80"]}}
MEDIA = {"media": {"external": True}}


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def start_project(shop, name, services, **sections):
    """Run a project with all its services on host c."""
    (folder := shop.folder.with_name(name)).mkdir(exist_ok=True)
    (folder / "compose.yaml").write_text(json.dumps({"services": services, **sections}))
    shop.type(f"up --project {name} " + " ".join(f"--place={service}=c" for service in services))


def start_sharing(shop, writer, reader):
    """Let the shop's database and another project's backup mount the same data on c."""
    shop.c.engine.create_volume("media")
    start_project(shop, "shop", {"db": {"image": "web", "volumes": [writer]}}, volumes=MEDIA)
    shop.write(shop.c, "row")
    start_project(shop, "bak", {"backup": {"image": "bak", "volumes": [reader]}}, volumes=MEDIA)


def list_running(shop):
    return {c.service: host.name for host in shop.hosts for c in host.engine.containers if c.is_running}


def list_notes(outcome):
    return [
        *outcome.planned.change.notes,
        *(n for project in outcome.planned.projects for n in project.notes),
    ]


@pytest.mark.parametrize(
    ("port", "address"), [("8080:80", "{}:8080"), ("127.0.0.1:8080:80", "127.0.0.1:8080 on {}")]
)
def test_published_port_moves_with_a_warning_that_names_both_addresses(shop, port, address):
    start_project(shop, "shop", {"proxy": {"image": "proxy", "ports": [port]}})
    assert list_notes(shop.type("drain c --to b --move-published", dry_run=True)) == [
        f"proxy no longer answers at {address.format('c')}: its clients have to call {address.format('b')}"
    ]


@pytest.mark.parametrize("option", ["", "--stay-published", "--move-published --stay proxy"])
def test_service_with_a_port_stays_with_those_that_are_tied_to_it(shop, option):
    certificates = {"volumes": ["certs:/certs"]}
    services = {"proxy": PROXY["proxy"] | certificates, "acme": {"image": "web", **certificates}}
    start_project(shop, "shop", services | {"app": {"image": "web"}}, volumes={"certs": None})
    notes = list_notes(shop.type(f"drain c --to b {option}"))
    assert "shop/acme stays on c, because it is tied to shop/proxy" in notes
    assert list_running(shop) == {"proxy": "c", "acme": "c", "app": "b"}
    shop.type("drain c --undo")
    assert {*list_running(shop).values()} == {"c"}


@pytest.mark.parametrize("option", ["--move-published", "--place proxy=b"])
def test_port_that_has_stayed_moves_on_the_users_word_and_comes_back(shop, option):
    start_project(shop, "shop", PROXY)
    assert list_notes(shop.type("drain c --to b")) == [
        "shop/proxy stays on c, because it publishes a port",
        "`--move-published` moves the services that stay for a port, and so changes their address",
    ]
    assert not shop.type("drain c --to b").plan
    assert "stays" not in str(list_notes(shop.type(f"drain c --to b {option}")))
    assert list_running(shop) == {"proxy": "b"}
    shop.type("drain c --undo")
    assert list_running(shop) == {"proxy": "c"}


RETURNING = {"image": "web", "restart": "unless-stopped"}
SITE = {"proxy": PROXY["proxy"] | {"restart": "always"}, "app": RETURNING, "worker": {"image": "web"}}


def test_service_behind_the_only_proxy_stays_for_a_reboot_if_it_starts_again_by_itself(shop):
    start_project(shop, "shop", SITE)
    app = shop.find(shop.c, "app").id
    notes = list_notes(shop.type("drain c --to b --stay-unvisited"))
    assert "shop/app stays on c, because its visitors all come through a port of that host" in notes
    assert list_running(shop) == {"proxy": "c", "app": "c", "worker": "b"}
    shop.type("drain c --undo")
    assert shop.find(shop.c, "app").id == app


@pytest.mark.parametrize(
    ("services", "places", "option"),
    [
        ({}, "--place=proxy=a,c", ""),
        ({}, "--place=proxy=a", ""),
        ({}, "", "--move-published"),
        ({"proxy": RETURNING}, "", ""),
        ({"way": RETURNING | {"image": "cloudflared"}}, "", ""),
    ],
    ids=["second proxy", "proxy elsewhere", "proxy moves", "no port", "tunnel"],
)
def test_service_moves_for_a_reboot_if_a_visitor_may_reach_it_meanwhile(shop, services, places, option):
    start_project(shop, "shop", SITE | services)
    shop.type(f"up --project shop {places}")
    shop.type(f"drain c --to b --stay-unvisited {option}")
    assert list_running(shop)["app"] == "b"


@pytest.mark.parametrize(("network", "host"), [("front", "b"), ("apart", "c")])
def test_proxy_of_another_project_counts_if_it_shares_a_network(shop, network, host):
    start_project(shop, "shop", SITE, networks={"default": {"name": "front"}})
    edge = {"edge": {"image": "proxy", "ports": ["80:80"]}}
    start_project(shop, "edge", edge, networks={"default": {"name": network}})
    shop.type("up --project edge --place=edge=a")
    shop.type("drain c --to b --stay-unvisited")
    assert list_running(shop)["app"] == host


def test_options_for_ports_that_contradict_each_other_are_refused(shop):
    start_project(shop, "shop", PROXY)
    with pytest.raises(UsageError, match="contradict each other"):
        shop.type("drain c --stay-published --move-published")


@pytest.mark.parametrize("commands", [["--move-published"], ["--move-published", "--undo"]])
def test_plain_drain_takes_a_port_away_whose_move_was_cut_off(shop, commands):
    start_project(shop, "shop", PROXY)

    def cut_before_removal(data):
        if b"remove_services" in data:
            raise Interrupted("interrupted")
        return data

    *finished, last = commands
    for option in finished:
        shop.type(f"drain c --to b {option}")
    shop.b.on_send = shop.c.on_send = cut_before_removal
    with pytest.raises(Interrupted):
        shop.type(f"drain c --to b {last}")
    shop.b.on_send = shop.c.on_send = lambda data: data
    shop.type("drain c --to b")
    assert (list_running(shop), shop.c.engine.containers) == ({"proxy": "b"}, [])


@pytest.mark.parametrize("preparation", [":", "mkdir /mnt/certs"])
def test_target_that_lacks_a_mounted_path_is_refused(shop, preparation):
    shop.c.do("mkdir /mnt/certs; touch /mnt/certs/key")
    start_project(shop, "shop", {"proxy": {"image": "proxy", "volumes": ["/mnt/certs:/certs:ro"]}})
    shop.b.do(preparation)
    for command in ("drain c --to b", "up --place=proxy=b"):
        with pytest.raises(Refused, match="mounts /mnt/certs, which c has and this host lacks"):
            shop.type(command)
    shop.b.do("mkdir -p /mnt/certs; touch /mnt/certs/key")
    shop.type("drain c --to b")
    assert list_running(shop) == {"proxy": "b"}


def test_plan_says_who_has_chosen_a_host(shop):
    def explain(command):
        return {name: place.why for name, place in shop.type(command).planned.projects[0].places.items()}

    start_project(shop, "shop", {"web": {"image": "web"}, "api": {"image": "web"}})
    assert explain("drain c --place=api=b") == {
        "web": "the drain of c takes it there",
        "api": "you placed it there",
    }
    assert {*explain("drain c --undo").values()} == {"it ran there before the drain"}


def test_name_that_another_project_has_on_the_target_is_refused_with_the_options_of_a_drain(shop):
    services = {"web": {"image": "web", "container_name": "site"}}
    start_project(shop, "staging", services)
    shop.type("up --project staging --place=web=b")
    start_project(shop, "shop", services)
    with pytest.raises(Refused) as raised:
        shop.type("drain c --to b")
    assert "web of shop can't get the name site: the container site of the project staging" in str(
        raised.value
    )
    assert re.findall("`(.*?)`", raised.value.hint) == ["--to HOST", "--stay shop/web"]
    shop.type("drain c --to b --stay shop/web", dry_run=True)
    shop.type("drain c --to a")
    assert [container.is_running for container in shop.a.engine.containers] == [True]


def test_stopped_service_stays_stopped_there_and_back_and_keeps_its_data(shop):
    shop.find(shop.start().c).is_running = False
    for command, host in (("drain c --to b", shop.b), ("drain c --undo", shop.c)):
        shop.type(f"{command} --move-data")
        assert ("db" in list_running(shop), shop.find(host).starts) == (False, 0)
    shop.up()
    assert shop.list_databases() == {"c": ["row"]}


def test_stopped_service_stays_stopped_when_an_interrupted_drain_is_finished(shop):
    shop.find(shop.start().c).is_running = False

    def cut_before_creation(data):
        if b"create_services" in data:
            raise Interrupted("interrupted")
        return data

    shop.b.on_send = cut_before_creation
    with pytest.raises(Interrupted):
        shop.type("drain c --to b --move-data")
    shop.b.on_send = lambda data: data
    shop.type("drain c --to b --move-data")
    assert shop.find(shop.b).starts == 0


SHARED = [
    ("/mnt/media:/media", "/mnt/media:/media:ro"),
    ("/mnt/media:/media", "/mnt/media:/media"),
    ("media:/media", "media:/media:ro"),
    ("media:/media", "media:/media"),
]


@pytest.mark.parametrize(("writer", "reader"), SHARED)
def test_projects_that_share_data_move_together_and_back(shop, writer, reader):
    start_sharing(shop, writer, reader)
    for command, name in (("drain c", "a"), ("drain c --undo", "c")):
        steps = shop.type(f"{command} --move-data").plan.steps
        assert sum(str(step).startswith("copy and verify") for step in steps) == 1
        host = getattr(shop, name)
        assert list_running(shop) == {"db": name, "backup": name}
        assert [*host.read_files(shop.find(host, "backup").mounts[0]["Source"]).values()] == ["text"]
        rows = [row for project in ("shop", "bak") for row in tool.list_data_rows(shop.hosts, project)]
        assert {row.host for row in rows if row.state == "in use"} == {name}


@pytest.mark.parametrize(("writer", "reader"), SHARED[::2])
@pytest.mark.parametrize("is_down", [False, True])
def test_data_does_not_leave_a_reader_of_another_project(shop, writer, reader, is_down):
    start_sharing(shop, writer, reader)
    if is_down:
        tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts, spared=["shop"]))
    with pytest.raises(Refused, match="bak/backup mounts it, too"):
        shop.type("drain c --move-data" if is_down else "up --place=db=b --move-data")


def test_service_stays_with_the_one_of_another_project_whose_data_it_shares(shop):
    start_sharing(shop, *SHARED[0])
    shop.type("drain c --stay backup")
    assert list_running(shop) == {"db": "c", "backup": "c"}


def test_project_that_is_down_is_named_and_does_not_start_on_the_drained_host(shop):
    tool.run_steps(shop.start().hosts, tool.list_down_steps(shop.hosts))
    assert "shop is down, and keeps its place" in list_notes(shop.type("drain c"))[0]
    assert "`--place db=a` takes another host" in shop.refuse()
    shop.up("--place=db=a --move-data")
    assert shop.list_databases() == {"a": ["row"]}
