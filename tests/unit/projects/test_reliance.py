"""What a project relies on survives a take-over and a spread, or the run refuses."""

from dataclasses import replace
from ipaddress import IPv4Network

import pytest
from tests.unit.backends.routed.test_slices import deploy_configs, make_routed_facts
from tests.unit.deploy.declared.test_adoption import make_swarm, select
from tests.unit.projects.test_up_plan import make_host, plan_for_states, read_files

from overweave.agent.model.reliance import Neighbour, make_empty_reliance
from overweave.agent.model.shared_containers import API_SOCKET
from overweave.backends.routed.segments import plan_segments
from overweave.core.errors import Refused
from overweave.deploy.declared.selection import NetworkSelection, add_selected_networks
from overweave.deploy.declared.subnets import assign_subnets
from overweave.projects.adoption.reliance import find_trusted_ranges, refuse_lost_multicast
from overweave.projects.hosts.socket_readers import list_reader_refusals
from overweave.remote.steps import CreateNetwork, Stage, make_plan

FOLDER, SOCKET = "/srv/overweave/shop", "/var/run/docker.sock"
READER = f"volumes: ['{SOCKET}:{SOCKET}:ro']"
DOCKERS = IPv4Network("172.16.0.0/12")


def read_shop(folder, files=None, **services):
    lines = "".join(f"  {name}: {{{body}}}\n" for name, body in services.items())
    return read_files(folder, {"compose.yaml": f"name: shop\nservices:\n{lines}", **(files or {})})


def add_reliance(state, **fields):
    return replace(state, reliance=make_empty_reliance() | fields)


def describe_trust(bundle, state=None):
    return replace(bundle.summary, trusted=find_trusted_ranges(bundle, {"a": state or make_host()}))


def choose_overlay_subnet(project):
    world = make_swarm()
    world.make(
        "host1",
        "shop_default",
        Labels={"com.docker.compose.project": "shop"},
        IPAM={"Config": [{"Subnet": "172.18.0.0/16"}]},
    )
    facts, _ = select(world, projects=(project,), listed=False)
    step = CreateNetwork("host1", "", "shop_default", {"Driver": "overlay", "IPAM": {"Config": []}})
    steps = assign_subnets(make_plan(Stage("networks", (step,))), facts).steps
    return IPv4Network(steps[-1].pools[0]["Subnet"])


@pytest.mark.parametrize(
    ("body", "files", "is_trusting"),
    [
        ("environment: {TRUSTED_PROXIES: 172.16.0.0/12}", {}, True),
        ("env_file: e", {"e": "PROXIES=127.0.0.1/8,172.0.0.0/8\n"}, True),
        ("volumes: ['./conf:/conf:ro']", {"conf/ip.conf": "set_real_ip_from 172.16.0.0/12;"}, True),
        ("volumes: ['./c:/c:ro']", {"c": "# allow 172.18.0.0/16\nallow 0.0.0.0/0 192.168.1.0/24"}, False),
    ],
)
def test_new_network_stays_in_the_range_that_has_held_the_old_one(tmp_path, body, files, is_trusting):
    project = describe_trust(read_shop(tmp_path, files, web=f"image: x, {body}"))
    assert choose_overlay_subnet(project).subnet_of(DOCKERS) == is_trusting
    routed = make_routed_facts(deploy_configs({}, 1, 2), 1, 2)
    facts, _ = add_selected_networks(routed, NetworkSelection((project,), listed=False))
    spec = plan_segments(facts, facts.fleet.networks, ahead=False).specs["shop_default", "host1"]
    assert IPv4Network(spec["IPAM"]["Config"][0]["Subnet"]).subnet_of(DOCKERS) == is_trusting


def test_range_without_room_is_refused_until_the_printed_one_is_added(tmp_path):
    def choose(*ranges):
        state = add_reliance(make_host(), ranges={"db": {"/data/pg_hba.conf": ranges}})
        return choose_overlay_subnet(describe_trust(read_shop(tmp_path, db="image: x"), state))

    with pytest.raises(Refused, match=r"in the file /data/pg_hba\.conf of db") as raised:
        choose("172.18.0.0/16")
    added = raised.value.hint.split()[1]
    assert choose("172.18.0.0/16", added).subnet_of(IPv4Network(added))


@pytest.mark.parametrize(
    ("groups", "overlays", "is_refused"),
    [
        ({"one": "239.6.7.8", "two": "239.6.7.8"}, ["shop_default"], True),
        ({"one": "239.6.7.8", "two": "239.6.7.8"}, [], False),
        ({"one": "239.6.7.8", "two": "239.6.7.9"}, ["shop_default"], False),
        ({"one": "239.255.255.250", "two": "239.255.255.250"}, ["shop_default"], False),
    ],
)
def test_containers_in_one_multicast_group_get_no_overlay(tmp_path, groups, overlays, is_refused):
    state = add_reliance(make_host("one", "two"), multicast={name: [own] for name, own in groups.items()})
    state = replace(state, containers=tuple(c._replace(image_id=c.name) for c in state.containers))
    bundle = read_shop(tmp_path, one="image: x", two="image: y")
    refusals = refuse_lost_multicast(bundle, {"a": state}, overlays, is_first=True)
    assert [refusal.hint.split("`")[1] for refusal in refusals] == ["--backend routed"] * is_refused


@pytest.mark.parametrize(
    ("reader", "web", "stays", "is_refused"),
    [
        ("image: nginxproxy/nginx-proxy:1.6", "environment: [VIRTUAL_HOST=shop.test]", True, True),
        ("image: nginxproxy/nginx-proxy:1.6", "env_file: web.env", True, True),
        ("image: mcuadros/ofelia", "labels: {ofelia.job-exec.a.command: b}", True, True),
        ("image: traefik", "labels: {traefik.enable: 'true'}", True, True),
        ("image: traefik", "labels: {traefik.enable: 'false'}", False, False),
        ("image: own", "environment: [VIRTUAL_HOST=shop.test]", True, False),
        ("image: own, command: docker exec the-web job", "container_name: the-web", True, False),
        ("image: willfarrell/autoheal", "labels: {autoheal: 'true'}", True, False),
        ("image: portainer", "labels: {note: x}", False, False),
    ],
)
def test_service_stays_with_its_reader_of_the_socket(tmp_path, reader, web, stays, is_refused):
    files = {"web.env": "VIRTUAL_HOST=shop.test\n"}
    bundle = read_shop(tmp_path, files, tool=f"{reader}, {READER}", web=f"image: x, {web}")
    states = {"a": make_host("tool", "web", folder=FOLDER), "b": make_host(folder=FOLDER)}
    assert plan_for_states(bundle, states, spreads=True).hosts["web"] == ("a" if stays else "b",)
    refusals = list_reader_refusals([(bundle, states, apart := {"tool": ["a"], "web": ["b"]})])
    assert [refusal.hint.split("`")[1] for refusal in refusals] == ["--place shop/web=a"] * is_refused
    assert not any(list_reader_refusals([(bundle, {"a": make_host("tool"), "b": make_host("web")}, apart)]))


@pytest.mark.parametrize(("socket", "count"), [(SOCKET, 1), (API_SOCKET, 0)])
def test_proxy_of_another_project_holds_a_service_unless_it_has_the_fleet_socket(tmp_path, socket, count):
    bundle = read_shop(tmp_path, web="image: x, labels: {traefik.enable: 'true'}")
    proxy = Neighbour("edge", "proxy", "traefik:v3", "", socket, ["shop_default"])
    states = {"a": add_reliance(make_host("web"), neighbours=[proxy]), "b": make_host()}
    refusals = list_reader_refusals([(bundle, states, {"web": ["b"]})])
    assert [r.hint.split("`")[3] for r in refusals] == ["overweave up -p edge --fleet-socket proxy"] * count
