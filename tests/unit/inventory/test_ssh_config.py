"""Tests of using a file for `ssh -F` as an inventory. The ssh program itself interprets the file."""

from __future__ import annotations

import getpass
import os
import pwd
from pathlib import Path

import pytest

from overweave.core.errors import UsageError
from overweave.core.model import Access, Host
from overweave.inventory.load import parse_fleet

HOME = Path.home()
ACCOUNT_HOME = Path(pwd.getpwuid(os.getuid()).pw_dir)
"""The home that ssh itself expands, whatever $HOME says."""
VAGRANT_SSH_CONFIG = """\
Host host1
  HostName 192.168.121.88
  User vagrant
  Port 22
  UserKnownHostsFile /dev/null
  StrictHostKeyChecking no
  PasswordAuthentication no
  IdentityFile /srv/vm/.vagrant/machines/host1/libvirt/private_key
  IdentitiesOnly yes
  LogLevel FATAL

Host host2
  HostName 127.0.0.1
  User vagrant
  Port 2200
  UserKnownHostsFile "/srv/vm/known_hosts"
"""


def test_vagrant_ssh_config_is_parsed_as_fleet():
    key = Path("/srv/vm/.vagrant/machines/host1/libvirt/private_key")
    assert parse_fleet(VAGRANT_SSH_CONFIG).hosts == (
        Host("host1", Access("192.168.121.88", "vagrant", 22, key)),
        Host("host2", Access("127.0.0.1", "vagrant", 2200, known_hosts=Path("/srv/vm/known_hosts"))),
    )


@pytest.mark.parametrize(
    ("said", "access"),
    [
        ("User ops  # everywhere", Access("web1", "ops")),
        ("HostName %h.example.org", Access("web1.example.org")),
        ("User ops\n  IdentityFile %d/.ssh/%r", Access("web1", "ops", key=HOME / ".ssh/ops")),
        (
            "IdentityFile ~/a\n  IdentityFile '~/b c'",
            Access("web1", key=HOME / "a", more_keys=(HOME / "b c",)),
        ),
        (
            "UserKnownHostsFile ~/A '/tmp/B C'",
            Access("web1", known_hosts=ACCOUNT_HOME / "A", more_known_hosts=(Path("/tmp/B C"),)),
        ),
        ("IdentityFile ${HOME}/.ssh/web", Access("web1", key=HOME / ".ssh/web")),
        (
            "UserKnownHostsFile %d/of-%h ${HOME}/all",
            Access("web1", known_hosts=ACCOUNT_HOME / "of-web1", more_known_hosts=(HOME / "all",)),
        ),
        ("UserKnownHostsFile none", Access("web1")),
        ("ProxyJump ops@192.0.2.1,second:2222", Access("web1", jump="ops@192.0.2.1,second:2222")),
        ("ProxyJump none\nHost *\n  ProxyJump bastion", Access("web1")),
        ("ProxyCommand ssh ops@bastion -p 2222 -q -W %h:%p", Access("web1", jump="ops@bastion:2222")),
        ("ProxyCommand ssh -i key -W %h:%p b", Access("web1", proxy_command="ssh -i key -W %h:%p b")),
        ("IdentityFile /%r", Access("web1", key=Path("/", getpass.getuser()))),
        ("ProxyCommand nc -x proxy %h %p", Access("web1", proxy_command="nc -x proxy %h %p")),
        ("Port 2222\nHost *\n  User admin\n  Port 1", Access("web1", "admin", 2222)),
        ("Port 2222\nMatch host web1\n  User ops", Access("web1", "ops", 2222)),
        ("port=2222\n  USER = ops", Access("web1", "ops", 2222)),
    ],
)
def test_ssh_config_values_are_interpreted_as_by_openssh(said, access):
    assert parse_fleet(f"Host web1\n  {said}\n").hosts == (Host("web1", access),)


def test_global_options_before_first_host_apply():
    assert parse_fleet("ServerAliveInterval 30\nUser ops\n\nHost web1 # mine\n").hosts == (
        Host("web1", Access("web1", "ops")),
    )


def test_aliases_of_same_machine_become_single_host():
    assert parse_fleet("Host web1 web1.example.org\n  HostName 192.0.2.11\n").hosts == (
        Host("web1", Access("192.0.2.11")),
    )
    assert parse_fleet("Host web1 web2 *.internal !bad\n  User ops\n").names == ("web1", "web2")


def test_hosts_from_included_files_are_read(tmp_path):
    (tmp_path / "one.conf").write_text("Host web1\n  HostName 192.0.2.11\n")
    (tmp_path / "two.conf").write_text("Host web2\n  HostName 192.0.2.12\n")
    assert [host.access.address for host in parse_fleet(f"Include {tmp_path}/*.conf\n").hosts] == [
        "192.0.2.11",
        "192.0.2.12",
    ]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (
            "Host web1\n  Usr ops\n",
            "ssh refuses its configuration: line 2: Bad configuration option: usr\n  -> correct that line",
        ),
        (
            "Host *\n  User ops\n",
            "no `Host` line names a host without a pattern\n"
            "  -> name the hosts with -H, and the file with -S",
        ),
        (
            "".join(f"Host h{n}\n" for n in range(1001)),
            "has 1001 hosts, and 1000 are the most that are read of an ssh configuration\n"
            "  -> name those that you mean with -H, and the file with -S",
        ),
    ],
)
def test_invalid_hostless_or_oversized_ssh_config_is_refused(text, said):
    with pytest.raises(UsageError) as caught:
        parse_fleet(text)
    assert str(caught.value) == said


def test_missing_ssh_program_is_reported_with_install_hint(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UsageError) as caught:
        parse_fleet("Host web1\n")
    assert str(caught.value) == (
        "ssh is not installed, and only it can read its configuration\n"
        "  -> install OpenSSH's client: openssh-client with apt, openssh-clients with dnf"
    )
