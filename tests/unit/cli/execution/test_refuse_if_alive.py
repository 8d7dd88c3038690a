"""A host that is declared dead is refused if its own sshd answers."""

import shutil
from types import SimpleNamespace

import fabric
import paramiko
import pytest
from tests.unit.remote.ssh.servers import Sshd, closing_servers
from tests.unit.sessions import FakeSessionFleet

from overweave.cli.execution.session import refuse_if_alive
from overweave.core.errors import Refused
from overweave.core.model import Access, Host

HINT = "leave --dead out"


@pytest.fixture
def sshd(tmp_path):
    """A known server, on which sudo refuses everybody."""
    (programs := tmp_path / "bin").mkdir()
    (programs / "sh").symlink_to(shutil.which("sh"))
    (programs / "sudo").write_text("#!/bin/sh\necho 'ops is not in the sudoers file.' >&2; exit 1\n")
    (programs / "sudo").chmod(0o755)
    with closing_servers(server := Sshd(programs=programs)):
        (tmp_path / "known_hosts").write_text(server.known_hosts)
        yield server


def declare_dead(sshd, folder, **credentials):
    host = Host("host2", Access("127.0.0.1", "ops", sshd.port, known_hosts=folder / "known_hosts"))
    login = {"allow_agent": False, "look_for_keys": False, **credentials}
    context = SimpleNamespace(config=fabric.Config({"load_ssh_configs": False, "connect_kwargs": login}))
    refuse_if_alive(context, FakeSessionFleet(2).session().fleet, host, lambda *_: None, hint=HINT)


def test_host_that_refuses_the_login_is_not_dead(sshd, tmp_path):
    with pytest.raises(Refused, match="the host is not dead") as caught:
        declare_dead(sshd, tmp_path, pkey=paramiko.ECDSAKey.generate())
    assert caught.value.hint == f"power it off first; or, once it lets you in, {HINT}"


def test_host_that_refuses_sudo_is_not_dead(sshd, tmp_path):
    with pytest.raises(Refused, match="the host is not dead") as caught:
        declare_dead(sshd, tmp_path, password="any")
    assert caught.value.hint == HINT


def test_silent_address_counts_as_dead(sshd, tmp_path):
    sshd.close()
    declare_dead(sshd, tmp_path, password="any")
    assert not sshd.connections


def test_another_machine_at_the_address_counts_as_dead(sshd, tmp_path):
    former = paramiko.ECDSAKey.generate()
    (tmp_path / "known_hosts").write_text(
        f"[127.0.0.1]:{sshd.port} {former.get_name()} {former.get_base64()}\n"
    )
    declare_dead(sshd, tmp_path, password="any")
    assert sshd.connections
