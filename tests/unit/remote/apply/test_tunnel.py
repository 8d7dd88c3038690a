"""Tests how hosts of a fake world are connected by a tunnel, and how that is taken back."""

from __future__ import annotations

import pytest
from tests.unit.remote.test_apply import Hosts

from overweave.core.errors import OverweaveError
from overweave.remote.facts.tunnel import SCRIPT
from overweave.remote.facts.tunnel_files import Entry, parse_entries
from overweave.remote.steps import ConnectTunnel

KEYS = {name: f"{name * 43}=" for name in "abc"}
TUNNEL = """\
cd "$ROOT"
case $1 in
meet) cat > peers; echo meet >> "$ROOT/../order" ;;
call) echo call >> "$ROOT/../order"; cat silent 2> /dev/null || true ;;
esac
"""


@pytest.fixture
def hosts(tmp_path):
    """With a program that stands for WireGuard, and one for the script of the tunnel."""
    hosts = Hosts(tmp_path)
    for name, host in hosts.hosts.items():
        (host.root / "bin/wg").write_text(f"#!/bin/sh\necho {KEYS[name]}\n")
        (host.root / "bin/wg").chmod(0o755)
        host.path(SCRIPT).parent.mkdir(parents=True)
        host.path(SCRIPT).write_text(TUNNEL)
    return hosts


def step(**previous):
    entries = {
        a: tuple(Entry(b, f"at-{b}:1", (f"10.9.0.{n}",), a < b) for n, b in enumerate("abc") if b != a)
        for a in "abc"
    }
    return ConnectTunnel("", "why", entries, dict.fromkeys("abc", "") | previous)


def test_every_host_learns_the_keys_of_the_others_before_anybody_calls(hosts, tmp_path):
    hosts.do(step())
    assert (tmp_path / "order").read_text().split() == ["meet"] * 3 + ["call"] * 3
    entries = parse_entries((hosts["b"].root / "peers").read_text())
    assert [(e.host, e.key, e.endpoint, e.allowed, e.begins) for e in entries] == [
        ("a", KEYS["a"], "at-a:1", ("10.9.0.0",), False),
        ("c", KEYS["c"], "at-c:1", ("10.9.0.2",), True),
    ]


def test_hosts_that_do_not_answer_are_named(hosts):
    (hosts["a"].root / "silent").write_text(KEYS["c"])
    with pytest.raises(OverweaveError) as caught:
        hosts.do(step())
    assert str(caught.value) == (
        "a: no answer through the tunnel from c (at-c:1)\n"
        "  -> let firewalls between them pass UDP to these ports, in both directions"
    )


@pytest.mark.parametrize("answer", ["exit 1", f"printf '{KEYS['b']}\\nAllowedIPs = 0.0.0.0/0'"])
def test_a_host_without_a_key_is_named_and_nothing_is_written_to_others(hosts, answer):
    (hosts["b"].root / "bin/wg").write_text(f"#!/bin/sh\n{answer}\n")
    with pytest.raises(OverweaveError, match=r"^b: overweave0 has no public key\n"):
        hosts.do(step())
    assert not (hosts["a"].root / "peers").exists()
