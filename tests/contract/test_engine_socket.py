"""Each transport to an engine's socket: the relay and the docker CLI, as root and through sudo."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace

import fabric
import pytest

from overweave.core.command import change_script, query
from overweave.core.errors import ConnectionProblem, EngineError
from overweave.core.parallel import CancelFlag
from overweave.lab.recipe import SUDO_PASSWORD
from overweave.lab.waiting import wait_for
from overweave.remote.clients.engine import EngineApi
from overweave.remote.ssh.host import SshHost
from overweave.remote.ssh.jump_hosts import JumpHosts
from overweave.remote.ssh.relays import ENGINE_SOCKET, PERL

pytestmark = pytest.mark.lab

TIMEOUT_SECONDS = 10
MOVED_SOCKET = "/run/elsewhere.sock"
CLI = "/usr/bin/docker"
STUB = "/usr/local/sbin/docker"
INSTALL_CLI_STUB = f"""\
printf '#!/bin/sh\nexec {CLI} -H unix://{MOVED_SOCKET} system dial-stdio\n' > {STUB}
chmod 755 {STUB}
"""


@contextmanager
def change_temporarily(host, script, undo_script):
    host.do(change_script(script))
    try:
        yield
    finally:
        host.do(change_script(undo_script))


@pytest.fixture
def root(lab_hosts):
    """Return the lab host, with no connection to its engine open."""
    host = lab_hosts[0][0]
    host.engine.hang_up()
    wait_for(lambda: not list_relay_programs(host), TIMEOUT_SECONDS, "an end to earlier connections")
    return host


@pytest.fixture
def no_perl(root):
    with change_temporarily(root, f"chmod a-x {PERL}", f"chmod 755 {PERL}"):
        yield


@pytest.fixture
def no_cli(root):
    with change_temporarily(root, f"mv {CLI} {CLI}.away", f"mv {CLI}.away {CLI}"):
        yield


@pytest.fixture
def nobody_there(root):
    """Move the engine's socket away for the test."""
    with change_temporarily(root, f"mv {ENGINE_SOCKET} {MOVED_SOCKET}", f"mv {MOVED_SOCKET} {ENGINE_SOCKET}"):
        yield


@pytest.fixture
def cli_knows_better(nobody_there, root):
    """The relay finds no socket, and the docker CLI does."""
    with change_temporarily(root, INSTALL_CLI_STUB, f"rm {STUB}"):
        yield


@contextmanager
def connect_as_user(root, user):
    host = replace(root.host, access=replace(root.host.access, user=user))
    config = fabric.Config(
        overrides={
            "load_ssh_configs": False,
            "sudo": {"password": SUDO_PASSWORD if user == "pwops" else None},
        }
    )
    connection = SshHost(host, config, cancel=CancelFlag(), engine_over=EngineApi, jump_hosts=JumpHosts())
    connection.open()
    try:
        yield connection
    finally:
        connection.close()


def list_relay_programs(host):
    """Return the names of the running programs that relay connections to the engine."""
    (answer,) = host.ask(query("ps", "-eo", "comm=,args="))
    rows = [line.split(maxsplit=1) for line in answer.stdout.splitlines()]
    return {name for name, words in rows if words.endswith("dial-stdio") and name != "sudo"}


def assert_engine_usable(host, image, archive):
    """Assert that a large upload, responses, errors and reconnecting all work."""
    engine = host.engine
    engine.load_image(image, archive, lambda done, size: None)
    assert engine.version()["Version"] == engine.info()["ServerVersion"]
    with pytest.raises(EngineError) as caught:
        engine.network("blue")
    assert (caught.value.status, caught.value.message) == (
        404,
        "inspecting network blue: network blue not found",
    )
    engine.hang_up()
    assert engine.version()["ApiVersion"]


@pytest.mark.parametrize(
    ("lacking", "user", "carrier"),
    [
        ("", "root", "perl"),
        ("", "ops", "perl"),
        ("", "pwops", "perl"),
        ("no_cli", "root", "perl"),
        ("no_perl", "root", "docker"),
        ("no_perl", "pwops", "docker"),
        ("cli_knows_better", "pwops", "docker"),
    ],
)
def test_docker_api_works_over_perl_relay_or_cli_and_leaves_no_process_behind(
    lab_hosts, root, request, lacking, user, carrier
):
    if lacking:
        request.getfixturevalue(lacking)
    images = lab_hosts[1].images
    with connect_as_user(root, user) as host:
        assert_engine_usable(host, images.probe, images.archives[images.probe])
        assert list_relay_programs(root) == {carrier}
        host.engine.hang_up()
        wait_for(
            lambda: not list_relay_programs(root), TIMEOUT_SECONDS, "an end to what carried the connection"
        )


@pytest.mark.parametrize(
    "lacking",
    [("nobody_there",), ("nobody_there", "no_perl"), ("nobody_there", "no_cli")],
    ids=["relay", "CLI", "relay alone"],
)
def test_missing_engine_gives_same_error_on_each_transport(root, request, lacking):
    for name in lacking:
        request.getfixturevalue(name)
    with pytest.raises(EngineError) as caught:
        root.engine.version()
    assert str(caught.value) == (
        f"{root.host.name}: reading the engine's version: the engine does not answer\n"
        "  -> see `systemctl status docker` and `journalctl -u docker` on the host"
    )


def test_host_without_perl_and_cli_raises_connection_problem(root, no_perl, no_cli):
    with pytest.raises(ConnectionProblem, match="the host has neither Perl nor the docker CLI"):
        root.engine.version()


@pytest.mark.parametrize("lacking", ["", "no_perl"], ids=["relay", "CLI"])
def test_user_docker_context_and_docker_host_are_ignored(root, request, lacking):
    if lacking:
        request.getfixturevalue(lacking)
    with change_temporarily(
        root,
        'mkdir -p /root/.docker && echo \'{"currentContext": "nowhere"}\' > /root/.docker/config.json\n'
        "mv /root/.bashrc /root/.bashrc.before; echo 'export DOCKER_HOST=tcp://192.0.2.1:1' > /root/.bashrc",
        "rm -r /root/.docker; mv /root/.bashrc.before /root/.bashrc",
    ):
        assert root.engine.version()["ApiVersion"]
