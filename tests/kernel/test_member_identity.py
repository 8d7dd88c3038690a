"""A member has one address and one name, as its clients' kernels and its own containers show."""

import json
import shlex
import socket

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import NETWORK
from tests.kernel.project_fleet.clients import Clients
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.networks import KINDS
from tests.kernel.test_project_data import Shop

from overweave.agent.linux.conntrack import delete_stale_connections
from overweave.agent.linux.translations import write_translations
from overweave.agent.model.addresses import Target, locate_book
from overweave.agent.model.record_format import locate_record
from overweave.core.compose import ComposeSource, ListedDetours, ListedMembers
from overweave.projects.check.addresses import find_address_faults

pytestmark = pytest.mark.kernel
on_both = pytest.mark.parametrize("kind", ["overlay", "routed"])
START_FIRST = {"healthcheck": {"test": "true"}, "deploy": {"update_config": {"order": "start-first"}}}
PAIR = {
    "master": {"image": "redis", "volumes": ["md:/data"]},
    "replica": {"image": "redis", "volumes": ["rd:/data"]},
    "sentinel": {"image": "redis"},
    "proxy": {"image": "nginx"},
}
PAIR_PLACES = "--place=master=c --place=replica=a --place=sentinel=a --place=proxy=a"
SPREAD = {"db": {"image": "etcd", "volumes": ["md:/data"]}, "proxy": {"image": "nginx"}}


class Cluster(Shop):
    """Each command must keep the promises of clients.py."""

    def __init__(self, hosts, folder, kind, services, members=()):
        super().__init__(hosts, folder / "shop")
        self.clients, self.services = Clients([], KINDS[kind](NETWORK).add_hosts(hosts)), services
        self.clients.members = {("shop", name) for name in members}
        self.listed, self.version, self.plans = ListedMembers(), 0, []
        self.detours = None
        self.folder.mkdir()
        self.write_release()

    def write_release(self):
        self.version += 1
        environment = {"environment": [f"VERSION={self.version}"]}
        services = {n: body if n == "proxy" else body | environment for n, body in self.services.items()}
        volumes = {"md": {}, "rd": {}}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": volumes}))

    def run(self, command, away=()):
        hosts = [host for host in self.hosts if host not in away]
        session = open_session(hosts, [host.name for host in away])
        with self.clients.watch(hosts, "shop"):
            source = ComposeSource(self.folder, members=self.listed, detours=self.detours)
            outcome = tool.run_command(session, source, shlex.split(command))
        assert self.clients.broken == []
        return outcome.planned.projects[0]

    def list_runs(self, service):
        return {run.host: run for run in self.clients.living if run.container.service == service}

    def call(self, client, addresses):
        """Return where the packets of a client on host a arrive."""
        return [*map(self.list_runs(client)["a"].sandbox.call, addresses)]

    def list_addresses(self, service):
        return {host: run.addresses for host, run in self.list_runs(service).items()}

    def list_names(self, service):
        """Return the name that each container can read, which must be one of its aliases."""
        names = {}
        for host, run in self.list_runs(service).items():
            names[host] = run.container.config["environment"].get("OVERWEAVE_MEMBER")
            assert run.container.endpoints[NETWORK].aliases == [service, *filter(None, [names[host]])]
        return names

    def forget_members(self):
        """Make the records and the books those of a release that knew no members."""
        for host in self.hosts:
            record_file, book_file = (
                host.engine.locate(path("shop")) for path in (locate_record, locate_book)
            )
            record, book = json.loads(record_file.read_text()), json.loads(book_file.read_text())
            record["placement"] = {k: v for k, v in record["placement"].items() if "member" not in k}
            for lease in book[NETWORK].values():
                lease.pop("member", None)
            record_file.write_text(json.dumps(record))
            book_file.write_text(json.dumps(book))


def test_member_takes_its_address_along_on_an_overlay(project_hosts, tmp_path):
    cluster = Cluster(project_hosts, tmp_path, "overlay", PAIR)
    cluster.run(f"up {PAIR_PLACES}")
    address = cluster.list_addresses("master")["c"]
    cluster.run("drain c --to b --move-data")
    assert cluster.list_addresses("master") == {"b": address}
    assert [run.read_targets() for run in cluster.clients.living] == [{}] * 4


def test_only_ordinary_clients_follow_a_member_to_another_address(project_hosts, tmp_path):
    cluster = Cluster(project_hosts, tmp_path, "routed", PAIR, ["master"])
    cluster.run(f"up {PAIR_PLACES}")
    old = cluster.list_addresses("master")["c"]
    plan = cluster.run("drain c --to b --move-data")
    new = cluster.list_addresses("master")["b"]
    assert [cluster.call(client, old) for client in ("proxy", "sentinel", "replica")] == [new, old, old]
    assert any(note.startswith("master can't take its address along from c") for note in plan.notes)
    assert find_address_faults(open_session(project_hosts)) == []


@pytest.mark.parametrize("command", ["up", "repair"])
def test_harmful_translation_of_an_earlier_release_goes_with_its_connections(
    project_hosts, tmp_path, command
):
    cluster = Cluster(project_hosts, tmp_path, "routed", PAIR, ["master"])
    cluster.run(f"up {PAIR_PLACES}")
    old = cluster.list_addresses("master")["c"][0]
    cluster.run("drain c --to b --move-data")
    new = cluster.list_addresses("master")["b"][0]
    cluster.forget_members()
    sandbox = cluster.list_runs("sentinel")["a"].sandbox

    def list_servers():
        """Return where the Sentinel's tracked connections to the old address lead."""
        found = []
        with sandbox.entered():
            delete_stale_connections([old], found.append)
        return [entry.reply.source for entry in found if entry.original.protocol == socket.IPPROTO_TCP]

    with sandbox.entered():
        write_translations("shop", {old: Target(address=new, expires=False)}, 0)
        server, client = socket.create_server(("", 6379)), socket.socket()
    with server, client:
        assert sandbox.call(old) == new
        client.connect((old, 6379))
        assert list_servers() == [new]
        (fault,) = find_address_faults(open_session(project_hosts))
        assert (fault.finding.severity, fault.finding.containers) == ("error", ("shop-sentinel-1",))
        if command == "up":
            assert not cluster.run("up").started
        else:
            tool.run_steps(project_hosts, fault.remedies)
        assert (list_servers(), sandbox.call(old), cluster.call("proxy", [old])) == ([], old, [new])


@on_both
def test_listed_member_stops_first_and_is_never_hidden_behind_a_fellow(project_hosts, tmp_path, kind):
    services = {"sentinel": {"image": "redis", **START_FIRST}, "proxy": {"image": "nginx"}}
    cluster, tables = Cluster(project_hosts, tmp_path, kind, services), []
    cluster.listed = ListedMembers(sets=(("sentinel",),))
    cluster.run("up --place=sentinel=a,b,c --place=proxy=a")
    addresses, proxy = cluster.list_addresses("sentinel"), cluster.list_runs("proxy")["a"]
    for host in project_hosts:
        host.engine.on_start = lambda container: tables.append(proxy.read_targets())
    cluster.write_release()
    strategy = cluster.run("up").strategies["sentinel"]
    assert (strategy.order, strategy.why) == ("stop-first", "it is a member, and keeps its address")
    assert (cluster.list_addresses("sentinel"), tables) == (addresses, [{}] * 3)


def test_member_without_data_is_gone_before_it_starts_elsewhere(project_hosts, tmp_path):
    cluster = Cluster(project_hosts, tmp_path, "overlay", {"sentinel": {"image": "redis"}})
    cluster.listed = ListedMembers(sets=(("sentinel",),))
    cluster.run("up --place=sentinel=a,c")
    before = cluster.list_addresses("sentinel")
    cluster.run("drain c")
    assert cluster.list_addresses("sentinel") == {"a": before["a"], "b": before["c"]}
    assert cluster.list_names("sentinel") == {"a": "sentinel-1", "b": "sentinel-2"}


@on_both
def test_address_of_a_removed_member_leads_to_no_other(project_hosts, tmp_path, kind):
    cluster = Cluster(project_hosts, tmp_path, kind, SPREAD, ["db"])
    cluster.run("up --place=db=a,b --place=proxy=a --members=db")
    old = cluster.list_addresses("db")["a"]
    plan = cluster.run("up --place=db=b --use-data=db")
    assert (cluster.call("proxy", old), cluster.list_names("db")) == (old, {"b": "db-2"})
    assert any(note.startswith("db loses its member on a") for note in plan.notes)


@on_both
def test_name_of_a_member_outlasts_an_update_a_move_and_a_rollback(project_hosts, tmp_path, kind):
    cluster = Cluster(project_hosts, tmp_path, kind, SPREAD, ["db"])
    cluster.run("up --place=db=a,b --place=proxy=a --members=db")
    assert cluster.list_names("db") == {"a": "db-1", "b": "db-2"}
    old = cluster.list_addresses("db")["a"]
    cluster.write_release()
    cluster.run("up")
    cluster.run("up --place=db=b,c --move-data")
    assert cluster.call("proxy", old) == cluster.list_addresses("db")["c"]
    assert cluster.list_names("db") == {"b": "db-2", "c": "db-1"}
    cluster.run("rollback db --to 1")
    assert cluster.list_names("db") == {"b": "db-2", "c": "db-1"}


def test_running_member_gets_its_name_only_with_its_next_update(project_hosts, tmp_path):
    cluster = Cluster(project_hosts, tmp_path, "overlay", SPREAD)
    cluster.listed = ListedMembers(exceptions=("db",))
    cluster.run("up --place=db=a,b --place=proxy=a")
    cluster.forget_members()
    cluster.listed, containers = ListedMembers(), [cluster.find(host) for host in project_hosts[:2]]
    assert not cluster.run("up").started
    # Not even Compose on the host sees a reason to recreate it.
    cluster.a.do("cd /srv/overweave/shop && docker compose up --detach")
    assert [cluster.find(host) for host in project_hosts[:2]] == containers
    cluster.write_release()
    cluster.run("up")
    assert cluster.list_names("db") == {"a": "db-1", "b": "db-2"}


@on_both
def test_only_a_proxy_leaves_a_replica_that_is_taken_off_a_skipped_host(project_hosts, tmp_path, kind):
    services = {"web": {"image": "web"}, "proxy": {"image": "nginx"}, "app": {"image": "app"}}
    cluster = Cluster(project_hosts, tmp_path, kind, services)
    cluster.detours, cluster.clients.proxies = ListedDetours(("proxy",)), {("shop", "proxy")}
    cluster.run("up --place=web=b,c --place=proxy=a --place=app=a")
    addresses = cluster.list_addresses("web")
    cluster.clients.lose_host("c", "web")
    assert not cluster.run("up --skip-unreachable --place=web=b", away=[cluster.c]).started
    assert cluster.call("proxy", addresses["c"]) == addresses["b"]
    assert cluster.call("app", addresses["c"]) == addresses["c"]


def test_member_without_data_keeps_its_name_on_a_lost_host_and_gets_it_back_there(project_hosts, tmp_path):
    cluster = Cluster(project_hosts, tmp_path, "routed", {"sentinel": {"image": "redis"}}, ["sentinel"])
    cluster.listed = ListedMembers(sets=(("sentinel",),))
    cluster.run("up --place=sentinel=a,c")
    cluster.clients.lose_host("c", "sentinel")
    cluster.run("up --skip-unreachable --place=sentinel=a,b", away=[cluster.c])
    assert cluster.list_names("sentinel") == {"a": "sentinel-1", "b": "sentinel-3", "c": "sentinel-2"}
    cluster.clients.lose_host("")
    cluster.run("up --place=sentinel=a,c")
    assert cluster.list_names("sentinel") == {"a": "sentinel-1", "c": "sentinel-2"}
    cluster.c.do("cd /srv/overweave/shop && docker compose up --detach")
    assert cluster.list_names("sentinel")["c"] == "sentinel-2"
