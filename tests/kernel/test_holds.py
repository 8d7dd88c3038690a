"""A hold makes real connections wait, and touches nothing else."""

import contextlib
import select
import socket
import subprocess
import threading
from pathlib import Path

import pytest
from tests.harness.tiers import skip_for_lack_of
from tests.kernel.project_fleet.sandbox import LOCAL_ROUTES, Sandbox

from overweave.agent.linux.holds import has_overflowed, hold_calls, hold_published, read_holds
from overweave.agent.linux.repeats import SETTING, quicken_repeats
from overweave.agent.linux.translations import write_translations
from overweave.agent.model.addresses import Target
from overweave.agent.model.holds import LEASE_SECONDS, MAX_WAITING_CALLS, HeldPort
from overweave.agent.project.addresses.waiting_calls import end_quick_repeats
from overweave.agent.project.holds import quiet, stalls

pytestmark = pytest.mark.kernel
FAMILIES = [("10.0.0.1", "10.0.0.2"), ("fd00::1", "fd00::2")]


@pytest.fixture
def sockets():
    """Run the test in a namespace in which all addresses are local, and the ports 80 and 22 are open."""
    with contextlib.closing(Sandbox()) as sandbox, sandbox.entered(), contextlib.ExitStack() as stack:
        subprocess.run(("ip", "-batch", "-"), input=LOCAL_ROUTES, env={"PATH": "/sbin:/bin"}, check=True)
        stack.servers = {}
        for port in (80, 22):
            server = socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
            stack.servers[port] = stack.enter_context(server)
        yield stack


def call(sockets, address, port=80):
    caller = sockets.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
    caller.setblocking(False)
    caller.connect_ex((address, port))
    return caller


def is_connected(caller, seconds=0.1):
    has_ended = select.select([], [caller], [], seconds)[1]
    assert not caller.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    return bool(has_ended)


@pytest.mark.parametrize(("held", "other"), FAMILIES)
def test_only_new_calls_of_the_held_port_wait_and_then_get_through(sockets, held, other):
    is_connected(older := call(sockets, held))
    server = sockets.enter_context(sockets.servers[80].accept()[0])
    hold_calls("shop", [HeldPort(held, 80, 30)])
    waiting = call(sockets, held)
    older.send(b"?")
    others = [is_connected(call(sockets, held, 22)), is_connected(call(sockets, other))]
    assert (is_connected(waiting), others, server.recv(1)) == (False, [True, True], b"?")

    hold_calls("shop", ())
    assert (is_connected(waiting, 15), read_holds()) == (True, {})


def test_hold_ends_by_itself_however_long_it_was_asked_for(sockets):
    hold_calls("shop", [HeldPort("10.0.0.1", 80, 0), HeldPort("10.0.0.2", 80, 3600)])
    assert is_connected(call(sockets, "10.0.0.1"), 15)
    ((address, port, seconds),) = read_holds()["shop"]
    assert (address, port, 0 < seconds <= LEASE_SECONDS < 60) == ("10.0.0.2", 80, True)


@pytest.mark.parametrize(("held", "other"), FAMILIES)
def test_hold_is_on_the_address_to_which_a_call_is_led(sockets, held, other):
    hold_calls("shop", [HeldPort(held, 80, 30)])
    write_translations("shop", {held: Target(address=other, expires=False)}, 0)
    assert is_connected(call(sockets, held))
    write_translations("shop", {other: Target(address=held, expires=False)}, 0)
    assert not is_connected(call(sockets, other))


def test_projects_hold_and_lift_on_their_own(sockets):
    for project, address in (("shop", "10.0.0.1"), ("blog", "10.0.0.2")):
        hold_calls(project, [HeldPort(address, 80, 30)])
    hold_calls("shop", ())
    assert [is_connected(call(sockets, address)) for address in FAMILIES[0]] == [True, False]


def test_published_port_is_held_at_the_addresses_of_the_host_in_its_family(sockets):
    hold_published("shop", [HeldPort("0.0.0.0", 80, 30)])
    calls = (("127.0.0.1", 80), ("127.0.0.1", 22), ("::1", 80), ("10.0.0.1", 80))
    assert [is_connected(call(sockets, *pair)) for pair in calls] == [False, True, True, True]
    hold_published("shop", [HeldPort("::", 80, 30)])
    assert [is_connected(call(sockets, *pair)) for pair in calls] == [True, True, False, True]


LINK = "link add near type veth peer far netns {}\naddress add 10.1.0.1/24 dev near\nlink set near up\n"


def test_request_is_open_until_it_is_answered_and_its_connection_rests(monkeypatch):
    monkeypatch.setattr(quiet, "RECENT_SECONDS", 0.05)
    with contextlib.ExitStack() as stack:
        proxy, outside = (stack.enter_context(contextlib.closing(Sandbox())) for _ in range(2))
        scripts = {
            proxy: LINK.format(outside.pid),
            outside: "address add 10.1.0.2/24 dev far\nlink set far up\n",
        }
        servers = {}
        for sandbox, script in scripts.items():
            with sandbox.entered():
                subprocess.run(
                    ("ip", "-batch", "-"), input=script.encode(), env={"PATH": "/sbin:/bin"}, check=True
                )
                servers[sandbox] = stack.enter_context(socket.create_server(("", 80)))

        def ask(caller, server, address):
            """Send a request right after the handshake, and return the server's end."""
            with caller.entered():
                stack.enter_context(socket.create_connection((address, 80))).send(b"?")
            (answering := stack.enter_context(servers[server].accept()[0])).recv(1)
            return answering

        def count_after_a_rest(port=80):
            select.select([], [], [], 0.3)
            return quiet.count_open_requests(proxy.pid, [port])[0]

        visits = [ask(outside, proxy, "10.1.0.1") for _ in range(3)]
        assert (count_after_a_rest(), count_after_a_rest(22)) == (3, 0)
        for visit in visits:
            visit.send(b"a ticket of TLS")
        upstream = ask(proxy, outside, "10.1.0.2")
        assert count_after_a_rest() == 3
        upstream.send(b"!")
        assert count_after_a_rest() == 0


@pytest.mark.parametrize("held", ["10.0.0.1", "fd00::1"])
def test_calls_beyond_the_limit_do_not_wait(sockets, held):
    hold_calls("shop", [HeldPort(held, 80, 30)])
    waiting = [call(sockets, held) for _ in range(MAX_WAITING_CALLS)]
    hold_calls("shop", [HeldPort(held, 80, 30)])
    assert not has_overflowed("shop")
    assert (is_connected(call(sockets, held)), has_overflowed("shop")) == (True, True)
    # They keep their places when they repeat their packets.
    assert not select.select([], waiting, [], 1.5)[1]


def test_caller_is_stalled_once_it_waits_and_leaves_a_request_unread(sockets, monkeypatch):
    monkeypatch.setattr(stalls, "STALL_SECONDS", 0.1)
    container = {"State": {"Pid": threading.get_native_id()}}

    def is_stalled():
        select.select([], [], [], 0.2)
        return stalls.is_stalled(container, [80])

    is_connected(visitor := call(sockets, "10.0.0.2", 22))
    visitor.send(b"GET /")
    assert not is_stalled()
    hold_calls("shop", [HeldPort("10.0.0.1", 80, 30)])
    call(sockets, "10.0.0.1")
    assert is_stalled()
    # A proxy reads only the head of an upload until its server answers.
    sockets.enter_context(sockets.servers[22].accept()[0]).recv(2)
    assert not is_stalled()


def require_linear_repeats():
    if not Path(SETTING).exists():
        skip_for_lack_of("Linux 6.5 or later")


def end_own_quick_repeats():
    end_quick_repeats(["own"], lambda client: contextlib.nullcontext())
    return Path(SETTING).read_text().strip()


def test_call_that_has_waited_long_gets_through_when_the_hold_ends(sockets):
    """With Linux's own pace, its tries would come after 11 and 19 s."""
    require_linear_repeats()
    hold_calls("shop", [HeldPort("10.0.0.1", 80, 30)])
    quicken_repeats()
    assert not is_connected(waiting := call(sockets, "10.0.0.1"), 12)
    hold_calls("shop", ())
    assert (end_own_quick_repeats(), is_connected(waiting)) == ("4", True)


def test_repeats_stay_quick_for_another_project_and_a_users_own_setting_stays(sockets):
    require_linear_repeats()
    hold_calls("blog", [HeldPort("10.0.0.1", 80, 30)])
    quicken_repeats()
    assert end_own_quick_repeats() == "59"
    hold_calls("blog", ())
    assert end_own_quick_repeats() == "4"
    Path(SETTING).write_text("2")
    quicken_repeats()
    assert end_own_quick_repeats() == "2"
