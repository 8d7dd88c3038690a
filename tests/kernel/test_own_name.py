"""Whether a host knows its own name, asked in a namespace whose name server is away."""

from __future__ import annotations

import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from tests.kernel.spaces import NETWORK, ONE

from overweave.core.command import Result
from overweave.remote.facts import dns

pytestmark = pytest.mark.kernel


@pytest.fixture
def knows_itself(spaces):
    """Asks a namespace that has this text as /etc/hosts."""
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
            results.append(Result(asked, done.returncode, done.stdout, done.stderr))
        return dns.question.parse(results).knows_itself

    yield ask
    shutil.rmtree(folder)


def test_a_name_in_its_own_file_is_enough(knows_itself):
    assert knows_itself(f"127.0.0.1 localhost\n127.0.1.1 {socket.gethostname()}\n") is True


def test_a_name_that_nobody_knows(knows_itself):
    assert knows_itself("127.0.0.1 localhost\n") is False
