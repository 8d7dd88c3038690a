"""Tests the step that connects the tunnels of fake hosts."""

from __future__ import annotations

import pytest
from tests.unit.remote.test_apply import FakeFleet

from overweave.core.errors import OverweaveError
from overweave.remote.facts.installed.tunnel import SCRIPT
from overweave.remote.facts.installed.tunnel_files import PeerEntry, parse_peer_entries
from overweave.remote.steps import ConnectTunnel

PUBLIC_KEYS = {name: f"{name * 43}=" for name in "abc"}
TUNNEL_SCRIPT_STUB = """\
cd "$ROOT"
case $1 in
meet) cat > peers; echo meet >> "$ROOT/../order" ;;
call) echo call >> "$ROOT/../order"; cat silent 2> /dev/null || true ;;
esac
"""


@pytest.fixture
def hosts(tmp_path):
    """Return fake hosts with stubs for `wg` and for the tunnel script."""
    hosts = FakeFleet(tmp_path)
    for name, host in hosts.hosts.items():
        (host.root / "bin/wg").write_text(f"#!/bin/sh\necho {PUBLIC_KEYS[name]}\n")
        (host.root / "bin/wg").chmod(0o755)
        host.path(SCRIPT).parent.mkdir(parents=True)
        host.path(SCRIPT).write_text(TUNNEL_SCRIPT_STUB)
    return hosts


def make_connect_step(**previous):
    entries = {
        a: tuple(PeerEntry(b, f"at-{b}:1", (f"10.9.0.{n}",), a < b) for n, b in enumerate("abc") if b != a)
        for a in "abc"
    }
    return ConnectTunnel("", "why", entries, dict.fromkeys("abc", "") | previous)


def test_all_hosts_get_peer_keys_before_first_handshake(hosts, tmp_path):
    hosts.do(make_connect_step())
    assert (tmp_path / "order").read_text().split() == ["meet"] * 3 + ["call"] * 3
    entries = parse_peer_entries((hosts["b"].root / "peers").read_text())
    assert [(e.host, e.key, e.endpoint, e.allowed, e.begins) for e in entries] == [
        ("a", PUBLIC_KEYS["a"], "at-a:1", ("10.9.0.0",), False),
        ("c", PUBLIC_KEYS["c"], "at-c:1", ("10.9.0.2",), True),
    ]


def test_connect_tunnel_error_names_unresponsive_peers(hosts):
    (hosts["a"].root / "silent").write_text(PUBLIC_KEYS["c"])
    with pytest.raises(OverweaveError) as caught:
        hosts.do(make_connect_step())
    assert str(caught.value) == (
        "a: no answer through the tunnel from c (at-c:1)\n"
        "  -> let firewalls between them pass UDP to these ports, in both directions"
    )


@pytest.mark.parametrize("answer", ["exit 1", f"printf '{PUBLIC_KEYS['b']}\\nAllowedIPs = 0.0.0.0/0'"])
def test_missing_or_invalid_public_key_fails_before_peers_are_written(hosts, answer):
    (hosts["b"].root / "bin/wg").write_text(f"#!/bin/sh\n{answer}\n")
    with pytest.raises(OverweaveError, match=r"^b: overweave0 has no public key\n"):
        hosts.do(make_connect_step())
    assert not (hosts["a"].root / "peers").exists()
