"""Hosts with a hardened sshd, sudo or firewall, and a large fleet behind a jump host."""

from __future__ import annotations

import socket

import fabric
import pytest
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN
from tests.lab.slot import NET

from overweave.core.command import query
from overweave.core.model import Access, Fleet, Host
from overweave.fleet.session import connect
from overweave.remote.ssh.errors import REFUSED_HINT

pytestmark = pytest.mark.lab

SSHD = "/etc/ssh/sshd_config"
REQUIRETTY_FIX = "echo 'Defaults:ops !requiretty' | sudo tee /etc/sudoers.d/zz-overweave"


@pytest.fixture
def hardened(clean):
    """The bed, whose hosts' sshd forwards no ports and allows two sessions on a connection."""
    for host in clean.hosts:
        clean.undo.append(
            lambda name=host.name: clean.do(name, f"mv {SSHD}.before {SSHD}; systemctl reload ssh")
        )
        clean.do(
            host.name,
            f"cp -p {SSHD} {SSHD}.before; printf 'AllowTcpForwarding no\\nMaxSessions 2\\n' >> {SSHD}; "
            "systemctl reload ssh",
        )
    return clean


@pytest.mark.long
def test_deploy_works_when_sshd_forbids_tcp_forwarding_and_allows_only_two_sessions(hardened):
    assert ALL_PAIRS_GREEN in hardened.deploy().ok().out
    assert "host1" in hardened.fab("store-status").ok().out
    assert hardened.fab("doctor").ok().out.startswith("healthy")


@pytest.mark.long
def test_deploy_without_tcp_forwarding_needs_no_perl(hardened):
    hardened.do("host2", "chmod a-x /usr/bin/perl")
    hardened.undo.append(lambda: hardened.do("host2", "chmod 755 /usr/bin/perl"))
    assert ALL_PAIRS_GREEN in hardened.deploy().ok().out
    assert hardened.fab("doctor").ok().out.startswith("healthy")


@on_current
def test_25_hosts_share_single_jump_host_connection(bed, tmp_path):
    """Its sshd drops new connections at random while more than ten log in, and so do those of the hosts."""
    settings = tmp_path / "config"
    settings.write_text(
        f"Host *\n  User root\n  IdentityFile {bed.lab.key}\n"
        f"Host gate\n  HostName {NET}.13\n"
        f"Host web*\n  ProxyJump gate\n"
        + "".join(f"Host web{n}\n  HostName {NET}.1{1 + n % 2}\n" for n in range(25))
    )
    hosts = [Host(f"web{n}", Access(f"web{n}", known_hosts=bed.lab.known_hosts)) for n in range(25)]
    established = "ss -Htn state established '( sport = :22 )' | wc -l"
    with connect(Fleet(tuple(hosts)), fabric.Config(runtime_ssh_path=str(settings))) as session:
        assert bed.do("host3", established) == "1\n"
        answers = [host.ask(query("hostname"))[0].stdout for host in session.hosts.values()]
        assert answers == [f"host{1 + n % 2}\n" for n in range(25)]


@on_current
def test_unreachable_jump_host_is_reported_once(bed, tmp_path):
    settings = tmp_path / "config"
    settings.write_text(f"Host gate\n  HostName {NET}.13\n  Port 2222\nHost host1 host2\n  ProxyJump gate\n")
    ran = bed.fab("status", "-H", "host1,host2", "-S", str(settings), inventory=None)
    assert ran.status == 3
    assert ran.said == (
        f"overweave: jump host gate: unreachable: {NET}.13 port 2222: Connection refused\n  -> {REFUSED_HINT}"
    )


def test_sudo_requiretty_is_reported_with_working_fix(bed):
    host = "host1"
    bed.undo.append(lambda: bed.do(host, "rm -f /etc/sudoers.d/ops-tty /etc/sudoers.d/zz-overweave"))
    bed.do(host, "echo 'Defaults requiretty' > /etc/sudoers.d/ops-tty")
    try:
        ran = bed.fab("status", "-H", f"ops@{host}")
        assert (ran.status, ran.said) == (
            3,
            "overweave: host1: sudo lets user ops in from a terminal only (`requiretty` in its sudoers)\n"
            f"  -> in a terminal there: `{REQUIRETTY_FIX}`",
        )
        ran = bed.fab("destroy-overlay", "--dry-run", "--dead", host, "-H", f"ops@{host},host2")
        assert (ran.status, "not dead: it answers by ssh" in ran.said) == (4, True), ran
        key, known_hosts = bed.lab.key, bed.lab.known_hosts
        options = ("-tt", "-i", str(key), "-o", f"UserKnownHostsFile={known_hosts}")
        bed.machine("ssh", *options, f"ops@{NET}.11", REQUIRETTY_FIX)
        bed.fab("status", "-H", f"ops@{host}").ok()
    finally:
        bed.mend()


def test_rate_limited_ssh_port_is_reported_with_hint(bed):
    bed.do("host1", "cp -p /etc/default/ufw /root/ufw")
    bed.undo.append(lambda: bed.do("host1", "ufw --force reset; mv /root/ufw /etc/default/ufw"))
    bed.do("host1", "ufw default allow; ufw limit 22/tcp; ufw --force enable")
    try:
        for _ in range(6):
            with socket.socket() as client:
                client.connect_ex((f"{NET}.11", 22))
        ran = bed.fab("status", "-H", "host1")
        assert ran.said == (
            f"overweave: host1: unreachable: {NET}.11 port 22: Connection refused\n  -> {REFUSED_HINT}"
        )
    finally:
        bed.mend()
