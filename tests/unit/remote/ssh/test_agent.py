"""Tests that ssh's agent offers a host's own key first, however many keys it has."""

from __future__ import annotations

import subprocess

import fabric
import pytest
from tests.unit.remote.ssh.servers import Sshd, closing_servers

from overweave.core.model import Access, Host
from overweave.core.parallel import CancelFlag
from overweave.lab.waiting import wait_for
from overweave.remote.ssh.agent import read_public_key
from overweave.remote.ssh.connect import Connector
from overweave.remote.ssh.jump_hosts import JumpHosts

KEYS = [f"key{number}" for number in range(8)]
"""More keys than sshd lets a client try."""


@pytest.fixture(scope="module")
def agent(tmp_path_factory):
    """A folder with keys that have a passphrase, and the socket of an agent that holds them all."""
    folder = tmp_path_factory.mktemp("agent")
    address = folder / "socket"
    with subprocess.Popen(("ssh-agent", "-D", "-a", address), stdout=subprocess.DEVNULL) as process:
        wait_for(address.exists, 10, "the agent")
        for name in KEYS:
            path = folder / name
            subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", path), check=True)
            subprocess.run(
                ("ssh-add", "-q", path), check=True, env={"SSH_AUTH_SOCK": str(address)}, capture_output=True
            )
            subprocess.run(
                ("ssh-keygen", "-q", "-p", "-N", "secret", "-f", path), check=True, stdout=subprocess.DEVNULL
            )
        yield folder
        process.terminate()


@pytest.fixture
def offered(agent, tmp_path, monkeypatch):
    """Return a function that connects with given SSH settings and lists the keys that were offered."""
    monkeypatch.setenv("HOME", str(tmp_path))
    names = {read_public_key(agent / name): name for name in KEYS}

    def connect(settings, **access):
        server = Sshd()
        server.lets_in = read_public_key(agent / KEYS[-1])
        known_hosts, config = tmp_path / "known_hosts", tmp_path / "config"
        known_hosts.write_text(server.known_hosts)
        config.write_text(f"{settings}\n")
        host = Host("host1", Access("127.0.0.1", "root", server.port, known_hosts=known_hosts, **access))
        with closing_servers(server):
            jump_hosts = JumpHosts()
            Connector(
                host, fabric.Config(runtime_ssh_path=str(config)), jump_hosts, CancelFlag()
            ).connect().client.close()
        return list(dict.fromkeys(names[key] for key in server.offered))

    return connect


def test_configured_identity_is_offered_before_other_agent_keys(agent, offered, monkeypatch):
    monkeypatch.setenv("SSH_AUTH_SOCK", str(agent / "socket"))
    assert offered("") == KEYS
    assert offered(f"IdentityFile {agent}/key7") == ["key7"]
    assert offered(f"IdentitiesOnly yes\nIdentityFile {agent}/key7.pub") == ["key7"]
    assert offered("", key=agent / "key7") == ["key7"]


def test_identity_agent_setting_selects_agent_socket(agent, offered, monkeypatch):
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    monkeypatch.setenv("KEYS", str(agent))
    for address in (f"{agent}/socket", "${KEYS}/socket"):
        assert offered(f"IdentityAgent {address}\nIdentityFile {agent}/key7") == ["key7"]


def test_public_key_is_read_from_private_key_or_pub_file(agent, tmp_path):
    expected = read_public_key(agent / "key1.pub")
    alone = tmp_path / "key"
    alone.write_bytes((agent / "key1").read_bytes())
    assert read_public_key(alone) == expected
    (tmp_path / "old").write_text("-----BEGIN RSA PRIVATE KEY-----\nMIIE\n")
    assert read_public_key(tmp_path / "old") is None
    (tmp_path / "old.pub").write_bytes((agent / "key1.pub").read_bytes())
    assert read_public_key(tmp_path / "old") == expected
    assert read_public_key(tmp_path / "none") is None
