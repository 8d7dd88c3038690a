"""A move to another network restarts the containers that may hold an old address, and only those."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.agent.model.compose_insides import PROJECT_LABEL, SERVICE_LABEL
from overweave.cli.report.questions import format_question, format_short_prompt
from overweave.network.planning.moved_clients import MovedClients, Mover
from overweave.network.planning.moved_pins import give_pins
from overweave.network.planning.network import build_request
from overweave.operations.questions import make_question
from overweave.remote.facts.docker.engine import Container
from overweave.remote.facts.docker.sockets import MAX_SOCKETS, SocketUse, parse_socket_use
from overweave.remote.steps import Stage, StopContainers, make_plan
from overweave.remote.steps.endpoints import RESTART_REASON, DetachContainer
from overweave.remote.steps.moved_containers import (
    StartMovedContainers,
    StopMovedContainers,
    leave_out_replaced,
)

SERVER = SocketUse(listens=True)
CLIENT = SocketUse(has_sent_datagrams=True)
PROXY = SocketUse(has_sent_datagrams=True, listens=True)
COUNTERS = "Udp: InDatagrams NoPorts InErrors OutDatagrams\nUdp: 0 0 0 {}\n"
RESOLVER = "0: 0B00007F:9F05 00000000:0000 0A 00000000:00000000\n"
LISTENER = "1: 00000000:1538 00000000:0000 0A 00000000:00000000\n"
ACCEPTED = "2: 020012AC:1538 030012AC:C350 01 00000000:00000000\n"
OPENED = (
    "3: 0000000000000000FFFF0000020012AC:C350 0000000000000000FFFF0000030012AC:1538 01 00000000:00000000\n"
)
BOUND = "4: 020012AC:0BB8 00000000:0000 0A 00000000:00000000\n"


def make_mover(name, use, needs="", *, labels=None, host_config=None, **fields):
    own = {
        PROJECT_LABEL: "shop",
        SERVICE_LABEL: name,
        "com.docker.compose.depends_on": needs,
        **(labels or {}),
    }
    container = replace(Container(name, "image", True, own, id=f"id-{name}"), **fields)
    endpoint = {"IPAddress": f"address of {name}" if container.running or container.paused else ""}
    details = {"NetworkSettings": {"Networks": {"shop": endpoint}}, "HostConfig": host_config or {}}
    return Mover("host1", container, details, use)


def decide(*movers, fixed=(), outdated=()):
    """Return the names in each wave, and each container's step."""
    settings = {name: {"IPAMConfig": {"IPv4Address": f"address of {name}"}} for name in fixed}
    names = (mover.container.name for mover in movers if not mover.container.mode)
    steps = [DetachContainer("host1", "", name, "shop", settings.get(name, {})) for name in names]
    clients = MovedClients(movers, [steps], outdated=outdated)
    waves = [[restart.name for restart in wave] for wave in clients.list_waves()]
    return waves, {step.container: clients.describe_fate(step) for step in steps}


@pytest.mark.parametrize(
    ("text", "use"),
    [
        (COUNTERS.format(0) + RESOLVER, SocketUse()),
        (COUNTERS.format(0) + RESOLVER + LISTENER + ACCEPTED, SERVER),
        (COUNTERS.format(2) + LISTENER, PROXY),
        (COUNTERS.format(0) + OPENED, SocketUse(calls=True, needed=frozenset({"172.18.0.2"}))),
        (
            COUNTERS.format(0) + BOUND,
            SocketUse(listens=True, needed=frozenset({"172.18.0.2"}), is_bound=True),
        ),
        ("", None),
        (COUNTERS.format(0) + "0: nonsense\n", None),
        (COUNTERS.format(0) + ACCEPTED * (MAX_SOCKETS + 1), None),
    ],
    ids=["idle", "database", "proxy", "pool", "bound", "ended", "unreadable", "too many"],
)
def test_kernel_tables_show_how_a_container_uses_addresses(text, use):
    assert parse_socket_use(text) == use


def test_clients_restart_after_their_servers_and_a_database_runs_on():
    waves, steps = decide(
        make_mover("a-proxy", PROXY, "app:service_started:false"),
        make_mover("app", PROXY, "db:service_healthy:false"),
        make_mover("db", SERVER),
    )
    assert waves == [["app"], ["a-proxy"]]
    assert [name for name, step in steps.items() if step.runs_on] == ["db"]


@pytest.mark.parametrize(
    ("use", "is_spared"),
    [
        (replace(PROXY, calls=True, needed=frozenset({"address of app"})), True),
        (replace(PROXY, needed=frozenset({"address of app"}), is_bound=True), False),
        (CLIENT, False),
        (None, False),
    ],
    ids=["pool", "bound", "worker", "unknown"],
)
def test_server_that_the_run_replaces_serves_on_without_its_dead_connections(use, is_spared):
    app = make_mover("app", use, "db")
    app = replace(app, details={**app.details, "State": {"StartedAt": "noon"}})
    movers = make_mover("proxy", PROXY, "app"), app, make_mover("db", SERVER)
    steps = [DetachContainer("host1", "", mover.container.name, "shop", {}) for mover in movers]
    clients = MovedClients(movers, [steps], replaced={("host1", "app"): ""})

    def list_names(waves):
        return [restart.name for wave in waves for restart in wave]

    assert list_names(clients.list_waves()) == ["app", "proxy"][is_spared:]
    started = list_names(leave_out_replaced(clients.list_waves()))
    assert started == ["app", "proxy"][is_spared:]
    assert list_names(clients.list_waves(with_waiting=True)) == ["app", "proxy"]
    assert clients.describe_fate(steps[1]).runs_on is is_spared
    assert [(step.container, step.addresses, step.started_at) for step in clients.plan_resets()] == [
        ("app", ["address of app"], "noon"),
        ("db", ["address of db"], ""),
    ] * is_spared


@pytest.mark.parametrize(("replaced", "started"), [({}, [["worker"]]), ({("host1", "worker"): ""}, [])])
def test_worker_that_the_run_replaces_stops_in_good_order_and_stays_stopped(replaced, started):
    steps = [DetachContainer("host1", "", name, "shop", {}) for name in ("worker", "db")]
    movers = make_mover("worker", CLIENT), make_mover("db", SERVER)
    waves = MovedClients(movers, [steps], replaced=replaced).list_waves()
    assert StopMovedContainers("host1", "", waves).restarts == ("worker",)
    assert [[restart.name for restart in wave] for wave in leave_out_replaced(waves)] == started


@pytest.mark.parametrize(
    ("program", "stopped", "start"),
    [
        ("nginx", ("app",), "start app again, and reload proxy"),
        ("haproxy", ("app",), "start app again, and reload proxy"),
        ("caddy", ("app",), "start app again"),
        (None, ("proxy", "app"), "start app, then proxy again"),
    ],
)
def test_proxy_that_the_run_replaces_runs_on_and_restarts_in_a_rollback(program, stopped, start):
    movers = make_mover("proxy", PROXY, "app"), make_mover("app", PROXY)
    steps = [DetachContainer("host1", "", mover.container.name, "shop", {}) for mover in movers]
    clients = MovedClients(movers, [steps], replaced={("host1", "proxy"): program} if program else {})
    stop = StopMovedContainers("host1", "", clients.list_waves(), clients.list_waves(with_waiting=True))
    assert (stop.restarts, str(StartMovedContainers("", "", stop.waves))) == (stopped, start)
    assert clients.describe_fate(steps[0]).runs_on is bool(program)
    assert "docker stop proxy" in str(stop.undo())


def test_client_on_a_returning_host_restarts_for_the_servers_that_have_moved_without_it():
    movers = make_mover("proxy", PROXY), make_mover("idle", SocketUse())
    assert decide(*movers)[0] == []
    assert decide(*movers, outdated={("host1", "shop")})[0] == [["proxy"]]


def test_proxy_that_names_no_server_starts_last_by_its_published_port():
    edge = make_mover(
        "edge", PROXY, labels={PROJECT_LABEL: "edge"}, host_config={"PortBindings": {"80/tcp": []}}
    )
    waves, _ = decide(edge, make_mover("web", PROXY, "api"), make_mover("api", PROXY))
    assert waves == [["api"], ["web"], ["edge"]]


def test_container_is_awaited_only_for_one_that_needs_it_healthy():
    movers = [make_mover("app", PROXY, "db:service_healthy:true,mail:service_started:false")]
    movers += (make_mover(name, PROXY) for name in ("db", "mail"))
    steps = [DetachContainer("host1", "", mover.container.name, "shop", {}) for mover in movers]
    restarts = (restart for wave in MovedClients(movers, [steps]).list_waves() for restart in wave)
    assert [restart.name for restart in restarts if restart.is_awaited] == ["db"]


@pytest.mark.parametrize(
    "other",
    [
        make_mover("other", None),
        make_mover("other", SocketUse(calls=True)),
        make_mover("other", SocketUse(listens=True, needed=frozenset({"address of other"}))),
        make_mover("other", SERVER, socket="/run/docker.sock"),
        make_mover("other", SocketUse(), host_config={"Runtime": "runsc"}),
        make_mover("other", CLIENT, running=False, paused=True),
    ],
    ids=["unreadable", "with a pool", "bound to its address", "asks Docker", "gVisor", "paused"],
)
def test_container_that_may_hold_an_address_restarts(other):
    assert decide(make_mover("db", SERVER), other)[0] == [["other"]]


def test_nothing_restarts_if_no_server_changes_its_address():
    assert decide(make_mover("app", PROXY))[0] == []
    movers = make_mover("app", PROXY), make_mover("proxy", PROXY), make_mover("shell", CLIENT)
    assert decide(*movers, fixed=("app", "proxy"))[0] == []


def test_container_in_the_namespace_of_another_restarts_after_it():
    sidecar = make_mover(
        "agent", CLIENT, mode="container:id-vpn", host_config={"NetworkMode": "container:id-vpn"}
    )
    assert decide(make_mover("db", SERVER), make_mover("vpn", CLIENT), sidecar)[0] == [["vpn"], ["agent"]]


def test_cycle_of_dependencies_restarts_together():
    assert decide(make_mover("a", PROXY, "b"), make_mover("b", PROXY, "a"))[0] == [["a", "b"]]


def test_containers_that_a_stop_would_harm_run_on_with_a_warning():
    waves, steps = decide(
        make_mover("db", SERVER),
        make_mover("brief", CLIENT, removes_itself=True),
        make_mover("migration", CLIENT, labels={"com.docker.compose.oneoff": "True"}),
    )
    assert waves == []
    assert "is not restarted, because Docker would delete it" in steps["brief"].warning
    assert "is not restarted, because its command would run twice" in steps["migration"].warning
    assert steps["brief"].runs_on


def test_stopped_server_stays_stopped_with_a_warning_and_a_finished_job_without():
    waves, steps = decide(
        make_mover("proxy", PROXY, "job:service_completed_successfully:false"),
        make_mover("app", None, running=False),
        make_mover("job", None, running=False),
    )
    assert waves == []
    assert [name for name, step in steps.items() if "does not run" in step.warning] == ["app"]


def test_proxy_restarts_for_a_stopped_server_that_up_goes_on_to_start():
    movers = make_mover("proxy", PROXY), make_mover("app", None, running=False)
    steps = [DetachContainer("host1", "", mover.container.name, "shop", {}) for mover in movers]
    clients = MovedClients(movers, [steps], {("shop", "app"), ("shop", "proxy")})
    ((restart,),) = clients.list_waves()
    assert (restart.name, restart.is_left_to_up, clients.describe_fate(steps[1]).warning) == (
        "proxy",
        True,
        "",
    )


def test_worker_stops_while_the_proxy_still_serves():
    movers = make_mover("app", PROXY), make_mover("proxy", PROXY, "app"), make_mover("worker", CLIENT)
    steps = [DetachContainer("host1", "", mover.container.name, "shop", {}) for mover in movers]
    stop = StopMovedContainers("host1", "", MovedClients(movers, [steps]).list_waves())
    assert stop.restarts == ("worker", "proxy", "app")


def test_one_question_names_each_container_once():
    movers = [make_mover("db", SERVER), make_mover("app", PROXY), make_mover("cache", SERVER)]
    steps = decide(*movers)[1].values()
    stop = StopMovedContainers("host1", RESTART_REASON, MovedClients(movers, [[*steps]]).list_waves())
    plan = make_plan(Stage("old networks", (stop, *steps, StopContainers("host1", "", ("app", "cache")))))
    assert format_question(make_question(plan)) == (
        "These may restart or stop: app, cache on host1. These move to the new network while they run, and "
        "may lose their connections: db on host1."
    )
    assert format_short_prompt(make_question(plan)) == (
        "Let 2 running containers restart or stop, and 1 move to the new network, which may cut connections?"
    )


def test_only_the_services_of_the_run_are_pinned_in_the_move():
    site = Site(inventory_of(1))
    labels = {
        "app": {PROJECT_LABEL: "shop", SERVICE_LABEL: "app"},
        "fixed": {PROJECT_LABEL: "shop", SERVICE_LABEL: "app"},
        "app-run": {PROJECT_LABEL: "shop", SERVICE_LABEL: "app", "com.docker.compose.oneoff": "True"},
        "foreign": {PROJECT_LABEL: "blog", SERVICE_LABEL: "app"},
    }
    site.boxes["host1"].containers |= {name: ["nginx", True, own, ("shop",)] for name, own in labels.items()}
    settings = {"fixed": {"IPAMConfig": {"IPv4Address": "10.0.1.254"}}}
    steps = [DetachContainer("host1", "", name, "shop", settings.get(name, {})) for name in labels]
    place, pool = ("host1", "shop"), {"Subnet": "10.0.1.0/24", "IPRange": "10.0.1.0/25"}
    successors = {place: build_request("shop", "overlay", [pool], {})}
    pinned = give_pins(site.facts(), successors, {place: steps}, {("shop", "app")})[place]
    assert [step.fixed_addresses for step in pinned] == [["10.0.1.253"], ["10.0.1.254"], [], []]
