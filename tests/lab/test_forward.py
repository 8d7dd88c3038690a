"""`overweave forward` on real hosts, with real clients and servers."""

from __future__ import annotations

import hashlib
import json
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from tests.lab.marks import on_current

from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

SERVERS = "sh -c 'nc -ll -p 81 -e sha256sum & nc -ll -p 82 -e cat & exec httpd -f -p 80 -h /etc'"
LIST_FORWARD_AGENTS = "pgrep -f '[ ]forward [0-9]+ [0-9]+ ' || :"
SSHD_DROP_IN = "/etc/ssh/sshd_config.d/00-forward.conf"


def start_server_container(bed, host, name, options="--network overweave"):
    bed.undo.append(lambda: bed.do(host, f"docker rm -f {name}"))
    bed.do(host, f"docker run -d --name {name} --hostname {name}.{host} {options} {bed.image} {SERVERS}")
    await_servers(bed, host, name)


def await_servers(bed, host, name):
    listening = f"nsenter -n -t $(docker inspect -f '{{{{.State.Pid}}}}' {name}) ss -Hltn"
    wait_for(lambda: bed.do(host, listening).count("*:8") == 3, 60, "its servers")


@contextmanager
def start_forward(bed, *words):
    """Run `overweave forward`, and yield the process and its first line of JSON."""
    with bed.start("forward", *words, "--json", "-", inventory=bed.inventory) as process:
        try:
            line = process.stdout.readline()
            assert line, process.stderr.read()
            yield process, json.loads(line)
        finally:
            process.kill()


def connect(forward):
    return socket.create_connection((forward["address"], forward["port"]), timeout=120)


def send_and_read_reply(sock, request):
    with sock, sock.makefile("rb") as stream:
        sock.sendall(request)
        sock.shutdown(socket.SHUT_WR)
        return stream.read()


def fetch_hostname(sock):
    return send_and_read_reply(sock, b"GET /hostname HTTP/1.0\r\n\r\n").decode().split()[-1]


def await_line(process, text):
    assert any(text in line for line in process.stderr), text


@on_current
def test_forward_follows_alias_to_container_on_another_host(deployed):
    start_server_container(deployed, "host2", "shop-1", "--network overweave --network-alias shop")
    listening = deployed.do("host2", "ss -Hltnx | wc -l")
    with start_forward(deployed, "shop:80") as (process, forward):
        assert (forward["address"], forward["host"], forward["container"]) == ("127.0.0.1", "host2", "shop-1")
        assert fetch_hostname(connect(forward)) == "shop-1.host2"
        assert deployed.do("host2", "ss -Hltnx | wc -l") <= listening
        deployed.do("host2", "docker kill shop-1")
        await_line(process, "shop-1 has stopped")
        start_server_container(deployed, "host3", "shop-2", "--network overweave --network-alias shop")
        assert fetch_hostname(connect(forward)) == "shop-2.host3"
        assert json.loads(process.stdout.readline())["host"] == "host3"
        assert deployed.do("host3", LIST_FORWARD_AGENTS)
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
    for host in ("host2", "host3"):
        wait_for(lambda host=host: not deployed.do(host, LIST_FORWARD_AGENTS), 30, "the end of the agent")


@on_current
def test_forward_relays_many_connections_and_bulk_data_via_hardened_sshd(deployed):
    start_server_container(deployed, "host2", "echo")
    deployed.undo.append(lambda: deployed.do("host2", f"rm -f {SSHD_DROP_IN}; systemctl reload ssh"))
    deployed.do(
        "host2", f"printf 'DisableForwarding yes\\nMaxSessions 3\\n' > {SSHD_DROP_IN}; systemctl reload ssh"
    )
    wait_for(lambda: deployed.do("host2", "ss -Hltn sport = :22"), 30, "sshd")
    data = os.urandom(8 << 20)
    with start_forward(deployed, "echo:82") as (process, forward), ExitStack() as stack:
        many = []
        for number in range(40):
            many.append(stack.enter_context(connect(forward)))
            many[-1].sendall(bytes([number]))
            assert many[-1].recv(1) == bytes([number])
        with ThreadPoolExecutor(1) as pool, many[0].makefile("rb") as stream:
            pool.submit(many[0].sendall, data)
            assert hashlib.sha256(stream.read(len(data))).digest() == hashlib.sha256(data).digest()
        assert [send_and_read_reply(sock, b"bye") for sock in many[1:]] == [b"bye"] * 39
        process.kill()
        with pytest.raises(ConnectionResetError):
            many[0].recv(1)
    wait_for(lambda: not deployed.do("host2", LIST_FORWARD_AGENTS), 30, "the end of the agent")


@on_current
@pytest.mark.long
def test_forward_refuses_bad_target_or_busy_port_with_hint(deployed):
    start_server_container(deployed, "host1", "web")
    start_server_container(deployed, "host2", "alone", "")
    for host in ("host1", "host2"):
        project = f"-l com.docker.compose.project=of-{host} -l com.docker.compose.service=db"
        start_server_container(deployed, host, f"db-{host}", f"--network overweave {project}")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        for words, status, said in (
            ("web", 2, "give NAME:PORT"),
            ("wbe:80", 2, "there is no container 'wbe'\n  -> did you mean host1:web?"),
            ("web:90", 4, "host1: nothing listens at TCP port 90 of web\n  -> it listens at 80, 81, 82"),
            (f"web:80 --port {port}", 2, f"local port {port}: Address already in use"),
            ("alone:80", 4, "alone is not on network overweave\n  -> add --network bridge"),
            ("db:80", 2, "'db' is ambiguous: host1:db-host1, host2:db-host2"),
        ):
            ran = deployed.fab("forward", *words.split())
            assert (ran.status, said in ran.said) == (status, True), ran
    with start_forward(deployed, "alone:80", "--network", "bridge") as (_, forward):
        assert fetch_hostname(connect(forward)) == "alone.host2"
    with start_forward(deployed, "host2:db:80") as (_, forward):
        assert fetch_hostname(connect(forward)) == "db-host2.host2"


@on_current
def test_forward_finds_a_service_on_the_network_of_its_project(deployed):
    def start_service(host, project):
        deployed.undo.append(lambda: deployed.do(host, f"docker network rm {project}_default"))
        deployed.do(host, f"docker network create {project}_default")
        labels = f"-l com.docker.compose.project={project} -l com.docker.compose.service=web"
        start_server_container(deployed, host, f"{project}-web-1", f"--network {project}_default {labels}")

    start_service("host2", "shop")
    with start_forward(deployed, "web:80") as (_, forward):
        assert fetch_hostname(connect(forward)) == "shop-web-1.host2"
    start_service("host3", "blog")
    ran = deployed.fab("forward", "web:80")
    assert (ran.status, "add --network blog_default or shop_default" in ran.said) == (2, True), ran
    with start_forward(deployed, "web:80", "--network", "blog_default") as (_, forward):
        assert fetch_hostname(connect(forward)) == "blog-web-1.host3"


@on_current
@pytest.mark.long
def test_forward_survives_deploy_and_container_restart_but_not_ssh_loss(deployed):
    start_server_container(deployed, "host2", "web")
    data = os.urandom(64 << 20)
    with start_forward(deployed, "web:81") as (process, forward):
        assert (
            send_and_read_reply(connect(forward), data).split()[0].decode()
            == hashlib.sha256(data).hexdigest()
        )
        deployed.deploy("--wait-lock", "1").ok()
        deployed.do("host2", "docker restart -t 0 web")
        await_servers(deployed, "host2", "web")
        assert send_and_read_reply(connect(forward), b"").split()[0].decode() == hashlib.sha256().hexdigest()

        deployed.do("host2", "docker exec web killall nc")
        # The reset may be there before `connect` returns.
        with pytest.raises(ConnectionResetError), connect(forward) as refused:
            refused.recv(1)
        await_line(process, "port 81 of web: Connection refused")

        deployed.do("host2", "kill -KILL $(ss -Htnp state established sport = :22 | grep -oP 'pid=\\K\\d+')")
        await_line(process, "host2: the ssh connection is gone")
        assert process.wait(60) == 3


@on_current
@pytest.mark.long
def test_forward_finds_swarm_service_by_name_and_alias(deployed):
    deployed.undo.append(lambda: wait_for(lambda: not tasks(), 120, "the end of the tasks"))
    deployed.undo.append(lambda: deployed.do("host1", "docker service rm shop_web"))

    def tasks():
        listed = "docker ps -a -f label=com.docker.swarm.task --format '{{.Names}}'"
        return [
            (host.name, name) for host in deployed.hosts for name in deployed.do(host.name, listed).split()
        ]

    options = "--endpoint-mode dnsrr --replicas 2 --network name=overweave,alias=front --stop-grace-period 0s"
    deployed.do("host1", f"docker service create -q --name shop_web {options} {deployed.image} {SERVERS}")
    for name in ("shop_web", "front"):
        with start_forward(deployed, f"{name}:82") as (process, forward):
            assert (forward["replicas"], send_and_read_reply(connect(forward), b"1")) == (2, b"1")
            if name == "front":
                deployed.do(forward["host"], f"docker kill {forward['container']}")
                await_line(process, "has stopped")
                assert send_and_read_reply(connect(forward), b"2") == b"2"
                assert json.loads(process.stdout.readline())["container"] != forward["container"]
