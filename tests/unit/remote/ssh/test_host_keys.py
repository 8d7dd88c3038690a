"""Tests that only the first key of a new machine is accepted, and that unreadable files are named."""

from __future__ import annotations

import os
import socket
import subprocess
import threading
from contextlib import suppress
from pathlib import Path

import fabric
import paramiko
import pytest
from tests.unit.remote.ssh.servers import Sshd, running

from overweave.core.errors import ConnectionProblem, HostKeyProblem
from overweave.core.model import Access, Host
from overweave.core.parallel import Cancel
from overweave.remote.ssh.connect import Connector
from overweave.remote.ssh.errors import connection_problem
from overweave.remote.ssh.host_keys import keep
from overweave.remote.ssh.jump_hosts import JumpHosts


class Everybody(paramiko.ServerInterface):
    def check_auth_password(self, username, password):
        return paramiko.AUTH_SUCCESSFUL


@pytest.fixture
def sshd():
    """An ssh server on loopback, which has another key after each connection; gives its port."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve():
            with suppress(OSError, EOFError, paramiko.SSHException):
                for bits in (256, 384):
                    transport = paramiko.Transport(listening.accept()[0])
                    transport.add_server_key(paramiko.ECDSAKey.generate(bits=bits))
                    serving.append(transport)
                    # Without an event it waits, and raises if a quick client has hung up by then.
                    transport.start_server(threading.Event(), Everybody())

        serving: list[paramiko.Transport] = []
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listening.getsockname()[1]
        for transport in serving:
            transport.close()


def connector(known_hosts=None, port=22, *, learnt=False):
    access = Access("127.0.0.1", "vagrant", port, None, known_hosts, learnt)
    config = fabric.Config(
        overrides={
            "load_ssh_configs": False,
            "connect_kwargs": {"password": "secret", "allow_agent": False, "look_for_keys": False},
        }
    )
    return Connector(Host("host1", access), config, JumpHosts(), Cancel())


def test_the_first_key_is_kept_and_another_one_refused(sshd, tmp_path):
    file = tmp_path / "machines/host1/known_hosts"
    connector(file, sshd, learnt=True).connect().client.close()
    kept = file.read_text()
    assert kept.startswith(f"[127.0.0.1]:{sshd} ecdsa-sha2-nistp256 ")
    with pytest.raises(HostKeyProblem, match="has CHANGED"):
        connector(file, sshd, learnt=True).connect()
    assert file.read_text() == kept


@pytest.mark.parametrize("alias", ["", "web"])
def test_the_advice_for_a_changed_key_removes_it_when_typed(tmp_path, alias):
    """The host is not on port 22, and its key is in one of two files, which are not ssh's usual ones."""
    server, settings = Sshd(), tmp_path / "config"
    name = alias or f"[127.0.0.1]:{server.port}"
    other = paramiko.ECDSAKey.generate(bits=256)
    first, second = tmp_path / "first", tmp_path / "hosts of ops"
    first.write_text("[127.0.0.1]:1 ssh-ed25519 AAAA\n")
    second.write_text(f"{name} {other.get_name()} {other.get_base64()}\n")
    settings.write_text(f"HostKeyAlias {alias}\n" if alias else "")
    access = Access("127.0.0.1", "ops", server.port, known_hosts=first, more_known_hosts=(second,))
    config = fabric.Config(
        runtime_ssh_path=str(settings), overrides={"connect_kwargs": {"password": "x", "allow_agent": False}}
    )

    def connect(*, accept=False):
        new = Connector(Host("host1", access), config, JumpHosts(), Cancel(), accept_new_host_keys=accept)
        new.connect().client.close()

    with running(server):
        with pytest.raises(HostKeyProblem, match="has CHANGED") as caught:
            connect(accept=True)
        command, advice = caught.value.hint.partition("if you are sure: `")[2].split("`")
        assert advice == ", then --accept-new-host-keys"
        subprocess.run(["sh", "-c", command], check=True, capture_output=True)
        connect(accept=True)
        connect()


def test_the_key_of_any_other_host_is_not_taken(sshd, tmp_path):
    file = tmp_path / "known_hosts"
    file.touch()
    with pytest.raises(HostKeyProblem):
        connector(file, sshd).connect()
    assert file.read_text() == ""


OPEN_TO = f"\n  -> who runs this, uid {os.getuid()}, has to be able to "


def test_a_list_of_known_keys_that_can_not_be_read_is_named(tmp_path, monkeypatch):
    file = tmp_path / ".ssh/known_hosts"
    file.mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(HostKeyProblem) as caught:
        connector().connect()
    assert str(caught.value) == f"host1: {file}: can't be read: Is a directory{OPEN_TO}read it"


def test_a_key_that_can_not_be_kept_is_not_accepted():
    key = paramiko.ECDSAKey.generate(bits=256)
    with pytest.raises(HostKeyProblem) as caught:
        keep(Path("/proc/none/known_hosts"), "host1", key)
    assert str(caught.value) == (
        "/proc/none/known_hosts: the host's key can't be kept there: No such file or directory"
        f"{OPEN_TO}write it"
    )


@pytest.mark.parametrize("address", ["web1..example.org", "a" * 64])
def test_a_name_that_dns_can_not_have_is_unknown(address):
    with pytest.raises(ConnectionProblem) as caught:
        Connector(Host("web1", Access(address)), fabric.Config(), JumpHosts(), Cancel()).connect()
    assert caught.value.message == f"unknown host: {address} has no address"


def test_a_key_of_ones_own_that_can_not_be_read_is_named():
    error = PermissionError(13, "Permission denied", "/home/ops/.ssh/id_ed25519")
    assert str(connection_problem(error, fabric.Connection("10.0.0.1"), "host1", 10)) == (
        "host1: ssh key /home/ops/.ssh/id_ed25519: can't be read: Permission denied\n"
        "  -> `key:` or -i names another, or it belongs to another user"
    )
