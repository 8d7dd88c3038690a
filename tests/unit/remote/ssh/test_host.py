"""Tests hosts whose sshd is set up differently: without forwarding, with few sessions, behind a jump host."""

from __future__ import annotations

import os
import socket
import sys
import threading
from contextlib import closing, contextmanager, suppress

import fabric
import pytest
from tests.unit.remote.ssh.servers import Sshd, running

from overweave.core.command import change, change_script, query
from overweave.core.errors import (
    CommandFailed,
    ConnectionProblem,
    HostKeyProblem,
    Interrupted,
    NoWayToPorts,
    OverweaveError,
    Unreachable,
    UsageError,
)
from overweave.core.model import Access, Host
from overweave.core.parallel import Cancel, each
from overweave.lab.waiting import wait_for
from overweave.remote.clients.consul import ConsulHttp
from overweave.remote.clients.engine import EngineApi
from overweave.remote.clients.etcd import EtcdHttp
from overweave.remote.gossip.exchange import view
from overweave.remote.ssh import connect
from overweave.remote.ssh.errors import NOT_ACCEPTED
from overweave.remote.ssh.host import SshHost
from overweave.remote.ssh.jump_hosts import JumpHosts

CARRY = """\
import os, socket, sys, threading
server = socket.create_connection((sys.argv[1], int(sys.argv[2])))
def up():
    while data := os.read(0, 9999):
        server.sendall(data)
threading.Thread(target=up, daemon=True).start()
while data := server.recv(9999):
    os.write(1, data)
"""
"""A ProxyCommand, as `nc` is one."""


class AtOnce(Cancel):
    """Whoever pauses goes on at once."""

    def pause(self, seconds):
        super().pause(0)


@pytest.fixture
def ssh(tmp_path):
    """Makes a host of a server. It knows the keys of the ``known`` servers. ``settings`` are those of ssh."""
    jump_hosts = JumpHosts()

    def make(server, *, known, settings="", name="host1", engine_over=lambda *_: None, cancel=None):
        known_hosts, ssh_config = tmp_path / "known_hosts", tmp_path / f"{name}.config"
        known_hosts.write_text("".join(server.known_hosts for server in known))
        ssh_config.write_text(f"{settings}\nHost *\n  User root\n  HostName 127.0.0.1\n")
        config = fabric.Config(
            runtime_ssh_path=str(ssh_config), overrides={"connect_kwargs": {"password": "x"}}
        )
        return SshHost(
            Host(name, Access(name, port=server.port, known_hosts=known_hosts)),
            config,
            cancel=cancel or AtOnce(),
            engine_over=engine_over,
            jump_hosts=jump_hosts,
        )

    yield make
    jump_hosts.close()


@contextmanager
def connected(host):
    with closing(host):
        host.open()
        yield host


@pytest.fixture
def echo():
    """The port of a server that says back what it hears, to one client."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve():
            with suppress(OSError), listening.accept()[0] as client:
                while data := client.recv(100):
                    client.sendall(data)

        threading.Thread(target=serve, daemon=True).start()
        yield listening.getsockname()[1]


@pytest.mark.parametrize("forwards", [True, False])
def test_ports_of_a_host_are_reached_with_and_without_forwarding(ssh, echo, forwards):
    server = Sshd(forwards=forwards)
    with running(server), connected(ssh(server, known=[server])) as host:
        with closing(host.stream("127.0.0.1", echo)) as stream:
            stream.sendall(bytes(range(256)))
            received = b""
            while len(received) < 256:
                received += stream.recv(1000)
            assert received == bytes(range(256))
        with pytest.raises(ConnectionProblem) as caught:
            host.stream("127.0.0.1", 1)
        reason = "Connect failed" if forwards else "Connection refused"
        assert caught.value.message == f"no connection to 127.0.0.1 port 1 from the host: {reason}"


INSTALL = "install Perl there: perl-base with apt, perl-interpreter with dnf"


@pytest.fixture
def bare(tmp_path):
    """The programs of a host without Perl, and without the docker CLI."""
    folder = tmp_path / "programs"
    folder.mkdir()
    (folder / "echo").symlink_to("/bin/echo")
    return folder


@pytest.fixture(params=["with Perl", "without Perl"])
def any_host(request, ssh, bare):
    for name in ("sh", "cat", "yes"):
        (bare / name).symlink_to(f"/bin/{name}")
    server = Sshd(programs=bare if request.param == "without Perl" else None)
    with running(server), connected(ssh(server, known=[server])) as host:
        yield host


def test_words_input_and_both_outputs_arrive_as_they_are(any_host):
    text = "ü\0\n" * 100_000
    result = any_host.do(change_script('cat; printf "%s|" "$@" >&2', "", "ü '\n", "", stdin=text.encode()))
    assert (result.stdout, result.stderr) == (text, "|ü '\n||")


@pytest.mark.parametrize(
    ("words", "status", "said"),
    [
        (("sh", "-c", "echo why; exit 255"), 255, "why"),
        (("no-such-program",), 127, "not found"),
        (("/",), 126, "denied"),
        (("echo", "a\0b"), 126, "no program takes a NUL"),
        (("yes",), 0, "its output has no end"),
    ],
)
def test_a_command_that_fails_does_not_harm_the_next(any_host, words, status, said):
    with pytest.raises(CommandFailed, match=said) as caught:
        any_host.do(change(*words))
    assert caught.value.status == status
    assert any_host.do(change("echo", "next")).stdout == "next\n"


def test_a_command_that_ends_before_its_input_says_why(any_host):
    with pytest.raises(CommandFailed, match="the disk is full"):
        any_host.do(change_script("echo the disk is full; exit 1", stdin=bytes(8 << 20)))


def test_a_way_to_the_engine_that_ends_before_the_request_says_why(ssh, bare):
    server = Sshd(programs=bare)
    with running(server), connected(ssh(server, known=[server], engine_over=lambda dial, *_: dial)) as host:
        stream = host.engine()
        wait_for(lambda: stream.closed, 20, "the end of the shell")
        with pytest.raises(ConnectionProblem, match="neither Perl nor the docker CLI"):
            stream.sendall(b"GET /_ping HTTP/1.1\r\n\r\n")


PARENT = change_script("echo $PPID")


def test_changes_after_one_that_fails_do_not_run_and_those_of_the_next_call_do(any_host, tmp_path):
    with pytest.raises(CommandFailed, match="exit code 3"):
        list(any_host.do_all([change_script("exit 3"), change_script(': > "$1"', str(tmp_path / "late"))]))
    results = any_host.do_all([change_script("cat", stdin=text) for text in (b"a", b"b")])
    assert [result.stdout for result in results] == ["a", "b"]
    assert not (tmp_path / "late").exists()


def test_changes_do_not_wait_for_a_round_trip_and_answers_that_nobody_took_are_dropped(ssh, tmp_path):
    server = Sshd()
    with running(server), connected(ssh(server, known=[server])) as host:
        results = host.do_all([change_script('echo old; : > "$1"', str(tmp_path / name)) for name in "ab"])
        next(results)
        wait_for((tmp_path / "b").exists, 20, "the second change")
        results.close()
        assert host.do(change_script("echo new")).stdout == "new\n"


def test_commands_share_a_session_even_if_one_kills_its_group(ssh):
    server = Sshd(sessions=1)
    with running(server), connected(ssh(server, known=[server])) as host:
        parent = host.do(PARENT).stdout
        assert host.do(change("cat", f"/proc/{int(parent)}/comm")).stdout == "overweave-run\n"
        with pytest.raises(CommandFailed, match="killed by a signal"):
            host.do(change_script('kill -TERM "-$$"'))
        assert host.do(PARENT).stdout == parent


def test_a_command_does_not_wait_for_that_of_another_thread(any_host, tmp_path):
    os.mkfifo(pipe := tmp_path / "pipe")
    commands = [change("cat", str(pipe)), change_script('echo met > "$1"', str(pipe))]
    results = each(commands, any_host.do, cancel=Cancel()).all()
    assert [result.stdout for result in results.values()] == ["met\n", ""]


def test_the_answer_of_an_interrupted_command_is_not_that_of_the_next(ssh):
    server, cancel = Sshd(), Cancel()
    with running(server), connected(ssh(server, known=[server], cancel=cancel)) as host:
        host.do(PARENT)
        cancel.set()
        with pytest.raises(Interrupted):
            host.do(change("echo", "late"))
        cancel.lift()
        assert host.do(change("echo", "next")).stdout == "next\n"


def test_without_perl_bash_relays_to_a_port(ssh, echo, bare):
    for name in ("bash", "cat"):
        (bare / name).symlink_to(f"/bin/{name}")
    server = Sshd(forwards=False, programs=bare)
    with running(server), connected(ssh(server, known=[server])) as host, socket.socket() as closed:
        stream = host.stream("127.0.0.1", echo)
        stream.sendall(b"\0\xff\n")
        assert stream.recv(9) == b"\0\xff\n"
        stream.close()
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(ConnectionProblem, match="Connection refused"):
            host.stream(*closed.getsockname())


def test_ports_that_nothing_leads_to_are_told_by_the_setting_and_the_remedy(ssh, echo, bare):
    server = Sshd(forwards=False, programs=bare)
    with running(server), connected(ssh(server, known=[server])) as host:
        store = ConsulHttp(lambda: host.stream("127.0.0.1", echo), "Consul on host1")
        etcd = EtcdHttp(lambda: host.stream("127.0.0.1", echo), "etcd on host1")
        for ask in (store.leader, lambda: store.keys("x"), etcd.leader, lambda: view(host, "127.0.0.1")):
            with pytest.raises(NoWayToPorts) as caught:
                ask()
            assert str(caught.value) == (
                "host1: its sshd forwards no ports, and it has neither Perl nor bash to do that instead\n"
                f"  -> {INSTALL}; or set `AllowTcpForwarding local` in its sshd_config, without "
                "`DisableForwarding`, and reload its sshd"
            )


def test_an_engine_that_nothing_leads_to_is_not_taken_for_a_silent_one(ssh, bare):
    server = Sshd(programs=bare)
    with running(server), connected(ssh(server, known=[server], engine_over=EngineApi)) as host:
        with pytest.raises(ConnectionProblem) as caught:
            host.engine.info()
        assert str(caught.value) == (
            "host1: cannot reach its engine's socket: the host has neither Perl nor the docker CLI\n"
            f"  -> {INSTALL}"
        )


def test_a_local_port_leads_to_the_host(ssh, echo):
    server = Sshd(forwards=False)
    with (
        running(server),
        connected(ssh(server, known=[server])) as host,
        host.forward(0, echo) as port,
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        client.sendall(b"hello")
        assert client.recv(100) == b"hello"
        with (
            pytest.raises(UsageError, match=f"^local port {port}: Address already in use"),
            host.forward(port, echo),
        ):
            pass


@pytest.mark.parametrize("forwards", [True, False])
def test_a_local_port_goes_on_after_the_host_has_refused(ssh, forwards):
    """As when somebody opens a web page while its server restarts."""
    server = Sshd(forwards=forwards)
    with running(server), connected(ssh(server, known=[server])) as host:
        with socket.create_server(("127.0.0.1", 0)) as free:
            closed = free.getsockname()[1]
        with host.forward(0, closed) as port:

            def load():
                with socket.create_connection(("127.0.0.1", port), timeout=10) as client:
                    return client.recv(100)

            assert (load(), load()) == (b"", b"")
            with socket.create_server(("127.0.0.1", closed)) as listening:

                def serve():
                    for _ in range(2):
                        with listening.accept()[0] as client:
                            client.sendall(b"page")

                threading.Thread(target=serve, daemon=True).start()
                assert (load(), load()) == (b"page", b"page")


@pytest.mark.parametrize("sessions", [1, 2, 10])
def test_a_host_with_few_sessions_gets_more_connections(ssh, sessions):
    server = Sshd(sessions=sessions)
    with running(server), connected(ssh(server, known=[server])) as host:
        streams = [host.start(query("cat")) for _ in range(4)]
        assert host.ask(query("echo", "heard"))[0].stdout == "heard\n"
        for number, stream in enumerate(streams):
            stream.sendall(b"%d" % number)
            assert stream.recv(100) == b"%d" % number
            stream.close()
        assert len(server.connections) == -(-5 // sessions)
    assert not any(connection.is_active() for connection in server.connections)


def test_a_host_without_sessions_is_told_by_its_setting(ssh):
    server = Sshd(sessions=0)
    with running(server), connected(ssh(server, known=[server])) as host:
        with pytest.raises(ConnectionProblem) as caught:
            host.ask(query("true"))
        assert str(caught.value) == (
            "host1: its sshd allows no sessions (`MaxSessions 0`)\n"
            "  -> set `MaxSessions 10` in /etc/ssh/sshd_config on the host, and reload its sshd"
        )


def test_connections_that_are_dropped_are_tried_again(ssh):
    server = Sshd(drops=connect.ATTEMPTS - 1)
    with running(server), connected(ssh(server, known=[server])) as host:
        assert host.ask(query("true"))[0].ok


def test_an_sshd_that_lets_nobody_in_is_told_with_its_words(ssh):
    server = Sshd(drops=connect.ATTEMPTS, words=b"Not allowed at this time\r\n")
    with running(server), pytest.raises(ConnectionProblem) as caught:
        ssh(server, known=[server]).open()
    assert caught.value.message == f"127.0.0.1 port {server.port} hangs up at once: Not allowed at this time"


def test_a_host_key_is_known_by_its_alias(ssh, tmp_path):
    server, other = Sshd(), Sshd()
    host = ssh(server, known=[], settings="HostKeyAlias web\n")
    (tmp_path / "known_hosts").write_text(server.known_hosts.replace(f"[127.0.0.1]:{server.port}", "web"))
    with running(server, other), connected(host):
        assert host.ask(query("true"))[0].ok
        with pytest.raises(HostKeyProblem):
            ssh(other, known=[other], settings="HostKeyAlias other\n").open()


def through(*servers):
    """Settings that lead to hosts through these, one after the other."""
    gates = [f"Host gate{number}\n  Port {server.port}\n" for number, server in enumerate(servers)]
    jumps = ",".join(f"gate{number}" for number in range(len(servers)))
    return f"{''.join(gates)}Host host*\n  ProxyJump {jumps}\n"


def test_hosts_behind_a_jump_host_share_one_connection_to_it(ssh):
    gate, *servers = [Sshd() for _ in range(26)]
    with running(gate, *servers):
        hosts = {
            f"host{number}": ssh(server, known=[gate, *servers], settings=through(gate), name=f"host{number}")
            for number, server in enumerate(servers)
        }
        each(hosts, lambda name: hosts[name].open(), cancel=Cancel()).all()
        answers = each(hosts, lambda name: hosts[name].ask(query("echo", name))[0].stdout, cancel=Cancel())
        assert answers.all() == {name: f"{name}\n" for name in hosts}
        assert [len(server.connections) for server in (gate, *servers)] == [1] * 26
        each(hosts, lambda name: hosts[name].close(), cancel=Cancel()).all()


@pytest.mark.parametrize(
    "command",
    ["echo 'no route' >&2; false", "sh -c 'exec >&2; sleep 0.1; echo no route'"],
    ids=["at once", "after it has closed its output"],
)
def test_a_proxy_command_that_fails_is_told_with_its_words(ssh, command):
    with pytest.raises(Unreachable) as caught:
        ssh(Sshd(), known=[], settings=f"Host *\n  ProxyCommand {command}\n").open()
    assert str(caught.value) == (
        f"host1: ProxyCommand `{command}` ends at once: no route\n  -> `ssh host1` goes the same way"
    )


def test_jump_hosts_are_visited_in_their_order(ssh):
    first, second, server = servers = [Sshd() for _ in range(3)]
    with running(*servers), connected(ssh(server, known=servers, settings=through(first, second))) as host:
        assert host.ask(query("true"))[0].ok
        assert first.reached == [second.port]
        assert second.reached == [server.port]


def refusal(ssh, gate, **more):
    """What is told where two hosts behind a jump host can't be connected to."""
    server = Sshd()
    hosts = [ssh(server, settings=through(gate), name=name, **more) for name in ("host1", "host2")]
    with running(server), pytest.raises(OverweaveError) as caught:
        each(hosts, lambda host: host.open(), cancel=Cancel()).all()
    return str(caught.value).replace(f"port {server.port}", "port 22")


def test_a_jump_host_that_does_not_answer_is_named_once(ssh):
    gate = Sshd()
    gate.close()
    assert refusal(ssh, gate, known=[gate]) == (
        f"jump host gate0: unreachable: 127.0.0.1 port {gate.port}: Connection refused\n  -> {NOT_ACCEPTED}"
    )


def test_the_key_of_a_jump_host_is_verified(ssh):
    gate = Sshd()
    with running(gate):
        said = refusal(ssh, gate, known=[])
    assert said.startswith(f"jump host gate0: unknown host key of [127.0.0.1]:{gate.port}: ")
    assert "\njump host" not in said


def test_a_jump_host_that_does_not_forward_is_named_with_its_setting(ssh):
    gate = Sshd(forwards=False)
    with running(gate):
        assert refusal(ssh, gate, known=[gate]) == (
            "jump host gate0: its sshd forwards no connections to the hosts behind it\n"
            "  -> set `AllowTcpForwarding yes` in its sshd_config, or use "
            "`ProxyCommand ssh gate0 nc %h %p` instead of ProxyJump"
        )


def test_a_host_that_a_jump_host_does_not_reach_is_named(ssh):
    gate, server = Sshd(), Sshd()
    server.close()
    with running(gate), pytest.raises(Unreachable) as caught:
        ssh(server, known=[gate], settings=through(gate)).open()
    assert caught.value.host == "host1"
    assert (
        caught.value.message
        == f"unreachable from jump host gate0: 127.0.0.1 port {server.port}: Connect failed"
    )


def test_a_proxy_command_carries_a_connection(ssh, tmp_path):
    server, program = Sshd(), tmp_path / "carry.py"
    program.write_text(CARRY)
    settings = f"Host *\n  ProxyCommand {sys.executable} {program} %h %p 2>/dev/null\n"
    with running(server), connected(ssh(server, known=[server], settings=settings)) as host:
        assert host.ask(query("true"))[0].ok
