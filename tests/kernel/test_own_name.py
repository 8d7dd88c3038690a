"""Whether a host resolves its own name, tested in a namespace whose name server is unreachable."""

from __future__ import annotations

import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from tests.kernel.spaces import NETWORK, ONE

from overweave.core.command import CommandResult
from overweave.remote.facts.system import dns

pytestmark = pytest.mark.kernel


@pytest.fixture
def knows_itself(spaces):
    """Yield a function that says whether the host name resolves with the given text as /etc/hosts."""
    # `ip netns exec` puts these files in the place of those in /etc.
    folder = Path("/etc/netns", ONE)

    def ask(hosts):
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "hosts").write_text(hosts)
        (folder / "resolv.conf").write_text(f"nameserver {NETWORK}.99\n")
        results = []
        for asked in dns.question.queries:
            words = ("ip", "netns", "exec", ONE, *asked.words)
            done = subprocess.run(words, capture_output=True, text=True, check=False)
            results.append(CommandResult(asked, done.returncode, done.stdout, done.stderr))
        return dns.question.parse(results).knows_itself

    yield ask
    shutil.rmtree(folder)


def test_hostname_in_etc_hosts_resolves_without_dns(knows_itself):
    assert knows_itself(f"127.0.0.1 localhost\n127.0.1.1 {socket.gethostname()}\n") is True


def test_hostname_missing_from_etc_hosts_does_not_resolve(knows_itself):
    assert knows_itself("127.0.0.1 localhost\n") is False
