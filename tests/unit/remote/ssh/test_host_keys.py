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
from tests.unit.remote.ssh.servers import Sshd, closing_servers

from overweave.core.errors import ConnectionProblem, HostKeyProblem
from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.remote.ssh.connect import Connector
from overweave.remote.ssh.errors import translate_connect_error
from overweave.remote.ssh.host_keys import add_known_host
from overweave.remote.ssh.jump_hosts import JumpHosts


class AnyPasswordServer(paramiko.ServerInterface):
    def check_auth_password(self, username, password):
        return paramiko.AUTH_SUCCESSFUL


@pytest.fixture
def sshd():
    """The port of an SSH server on loopback that changes its host key after each connection."""
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve():
            with suppress(OSError, EOFError, paramiko.SSHException):
                for bits in (256, 384):
                    transport = paramiko.Transport(listening.accept()[0])
                    transport.add_server_key(paramiko.ECDSAKey.generate(bits=bits))
                    serving.append(transport)
                    # Without an event it waits, and raises if a quick client has hung up by then.
                    transport.start_server(threading.Event(), AnyPasswordServer())

        serving: list[paramiko.Transport] = []
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listening.getsockname()[1]
        for transport in serving:
            transport.close()


def make_connector(known_hosts=None, port=22, *, learnt=False):
    access = Access("127.0.0.1", "vagrant", port, None, known_hosts, learnt)
    config = fabric.Config(
        overrides={
            "load_ssh_configs": False,
            "connect_kwargs": {"password": "secret", "allow_agent": False, "look_for_keys": False},
        }
    )
    return Connector(Host("host1", access), config, JumpHosts(), CancelFlag())


def test_first_host_key_is_saved_and_changed_key_is_refused(sshd, tmp_path):
    file = tmp_path / "machines/host1/known_hosts"
    make_connector(file, sshd, learnt=True).connect().client.close()
    kept = file.read_text()
    assert kept.startswith(f"[127.0.0.1]:{sshd} ecdsa-sha2-nistp256 ")
    with pytest.raises(HostKeyProblem, match="has CHANGED"):
        make_connector(file, sshd, learnt=True).connect()
    assert file.read_text() == kept


@pytest.mark.parametrize("alias", ["", "web"])
def test_suggested_command_removes_changed_host_key(tmp_path, alias):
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
        new = Connector(Host("host1", access), config, JumpHosts(), CancelFlag(), accept_new_host_keys=accept)
        new.connect().client.close()

    with closing_servers(server):
        with pytest.raises(HostKeyProblem, match="has CHANGED") as caught:
            connect(accept=True)
        command, advice = caught.value.hint.partition("if you are sure: `")[2].split("`")
        assert advice == ", then --accept-new-host-keys"
        subprocess.run(["sh", "-c", command], check=True, capture_output=True)
        connect(accept=True)
        connect()


def test_unknown_host_key_is_refused_and_not_saved_by_default(sshd, tmp_path):
    file = tmp_path / "known_hosts"
    file.touch()
    with pytest.raises(HostKeyProblem):
        make_connector(file, sshd).connect()
    assert file.read_text() == ""


PERMISSION_HINT = f"\n  -> who runs this, uid {os.getuid()}, has to be able to "


def test_unreadable_known_hosts_file_is_named_in_error(tmp_path, monkeypatch):
    file = tmp_path / ".ssh/known_hosts"
    file.mkdir(parents=True)
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(HostKeyProblem) as caught:
        make_connector().connect()
    assert str(caught.value) == f"host1: {file}: can't be read: Is a directory{PERMISSION_HINT}read it"


def test_saving_host_key_to_unwritable_file_raises():
    key = paramiko.ECDSAKey.generate(bits=256)
    with pytest.raises(HostKeyProblem) as caught:
        add_known_host(Path("/proc/none/known_hosts"), "host1", key)
    assert str(caught.value) == (
        "/proc/none/known_hosts: the host's key can't be kept there: No such file or directory"
        f"{PERMISSION_HINT}write it"
    )


@pytest.mark.parametrize("address", ["web1..example.org", "a" * 64])
def test_invalid_dns_name_is_reported_as_unknown_host(address):
    with pytest.raises(ConnectionProblem) as caught:
        Connector(Host("web1", Access(address)), fabric.Config(), JumpHosts(), CancelFlag()).connect()
    assert caught.value.message == f"unknown host: {address} has no address"


def test_unreadable_private_key_is_named_in_error():
    error = PermissionError(13, "Permission denied", "/home/ops/.ssh/id_ed25519")
    assert str(translate_connect_error(error, fabric.Connection("10.0.0.1"), "host1", 10)) == (
        "host1: ssh key /home/ops/.ssh/id_ed25519: can't be read: Permission denied\n"
        "  -> `key:` or -i names another, or it belongs to another user"
    )
