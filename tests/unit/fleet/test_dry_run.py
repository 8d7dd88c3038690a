"""A dry run refuses each kind of request that would change a host, before it is sent."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

import fabric
import pytest
from tests.hostile.test_answers import FakeHttpServer, make_http_response, make_responder
from tests.unit.remote.ssh.servers import Sshd, closing_servers

from overweave.agent.project import main as project_program
from overweave.agent.project.addresses.requests import write_addresses
from overweave.agent.project.base.records import update_record
from overweave.agent.project.services.requests import stop_services
from overweave.backends.cluster_store.clients.consul import ConsulHttp
from overweave.backends.cluster_store.clients.etcd import EtcdHttp
from overweave.core.command import change, query
from overweave.core.errors import WriteInDryRun
from overweave.core.model import Access, Host
from overweave.fleet.session import connect
from overweave.fleet.step_context import build_step_context
from overweave.inventory.load import parse_fleet
from overweave.projects.survey.remote import RemoteProject
from overweave.remote.clients.engine import EngineApi

REFUSAL = "a dry run changes nothing, and was about to"


@pytest.fixture
def session(tmp_path):
    """A dry run on a host that runs its commands on this machine."""
    server, known_hosts, ssh_config = Sshd(), tmp_path / "known_hosts", tmp_path / "config"
    known_hosts.write_text(server.known_hosts)
    ssh_config.write_text("Host *\n  User root\n")
    config = fabric.Config(runtime_ssh_path=str(ssh_config), overrides={"connect_kwargs": {"password": "x"}})
    host = Host("web1", Access("127.0.0.1", port=server.port, known_hosts=known_hosts))
    fleet = replace(parse_fleet("{backend: swarm, hosts: [web1]}"), hosts=(host,))
    with closing_servers(server), connect(fleet, config, is_dry_run=True) as opened:
        yield opened


@pytest.mark.parametrize(
    "send",
    [
        lambda host, command: host.do(command),
        lambda host, command: list(host.do_all([command, command])),
        lambda host, command: host.start(command),
    ],
    ids=["one", "batch", "program"],
)
def test_changing_command_is_refused(session, tmp_path, send):
    with pytest.raises(WriteInDryRun, match=f"web1: {REFUSAL} run `touch "):
        send(session.hosts["web1"], change("touch", str(tmp_path / "changed")))
    assert not (tmp_path / "changed").exists()


def test_queries_are_answered(session):
    host = session.hosts["web1"]
    assert host.ask(query("echo", "asked"))[0].stdout == "asked\n"
    with closing(host.start(query("echo", "started"))) as stream:
        assert stream.recv(100) == b"started\n"


@pytest.mark.parametrize("in_step", [False, True])
@pytest.mark.parametrize("function", [update_record, stop_services, write_addresses])
def test_changing_request_for_a_project_is_refused_whichever_lock_it_takes(session, function, in_step):
    run = build_step_context(session) if in_step else session
    with pytest.raises(WriteInDryRun, match=f"web1: {REFUSAL} request {function.__name__}"):
        RemoteProject("shop").call(run, "web1", function)


def test_no_request_that_needs_the_folder_of_the_projects_is_allowed():
    assert {*project_program.WRITING}.isdisjoint(project_program.ALLOWED_IN_DRY_RUN)


def make_engine(server):
    return EngineApi(server, Host("web1", Access("web1")), is_dry_run=True)


def make_consul(server):
    return ConsulHttp(server, "Consul on web1", is_dry_run=True)


def make_etcd(server):
    return EtcdHttp(server, "etcd on web1", is_dry_run=True)


WRITES = {
    "POST /v1.41/containers/create": lambda server: make_engine(server).create_container("web", {}),
    "DELETE /v1.41/containers/web": lambda server: make_engine(server).remove_container("web"),
    "POST /v1.41/swarm/leave": lambda server: make_engine(server).leave_swarm(),
    "PUT /v1/kv/key": lambda server: make_consul(server).put("key", b"value"),
    "PUT /v1/snapshot": lambda server: make_consul(server).restore(b"backup"),
    "PUT /v2/keys/key": lambda server: make_etcd(server).put("key", b"value"),
    "DELETE /v2/keys/key": lambda server: make_etcd(server).swap("key", b"secret", None),
}


@pytest.mark.parametrize("line", WRITES)
def test_write_to_an_engine_or_a_store_is_refused(line):
    server = FakeHttpServer(make_responder(make_http_response(b'{"Id": "1"}')))
    with pytest.raises(WriteInDryRun) as refusal:
        WRITES[line](server)
    assert refusal.value.message == f"{REFUSAL} send {line}"
    assert {request.split()[0] for request in server.requests} <= {"GET"}


def test_engines_and_stores_are_read():
    server = FakeHttpServer(make_responder(make_http_response(b'{"members": ["a"]}')))
    assert make_engine(server).info() == make_consul(server).agent() == {"members": ["a"]}
    assert make_etcd(server).members() == ["a"]
