"""Each layer of the fence alone drops a lost host's gossip, and the facts say what the kernel does."""

import socket
import subprocess

import pytest
from tests.kernel.namespaces import (
    ARRIVAL_SECONDS,
    SILENCE_SECONDS,
    Namespace,
    assert_arrives,
    assert_dropped,
)

from overweave.core.command import CommandResult
from overweave.core.render import read_bundled_script
from overweave.remote.facts.installed import fence

pytestmark = pytest.mark.kernel
OWN, LOST, OTHER = ("192.0.2.1", "2001:db8::1"), ("192.0.2.2", "2001:db8::2"), "192.0.2.3"
WRITE = f"sh /run/fence.sh {' '.join(LOST)}"
FLUSH_CHAINS, FLUSH_POLICIES = "iptables -t raw -F; ip6tables -t raw -F", "ip xfrm policy flush"


@pytest.fixture
def host(stack, peer):
    host = Namespace(stack)
    host.connect("eth0", peer, "eth0")
    for one, (ipv4, ipv6) in ((host, OWN), (peer, LOST)):
        one.sh(f"ip address add {ipv4}/24 dev eth0; ip address add {ipv6}/64 dev eth0")
        one.listen(7946)
    (host.root / "run/fence.sh").write_text(read_bundled_script("network/planning/fence.sh"))
    host.sh(WRITE)
    return host


def read_fence(host):
    """Ask the question, with the script in place of the unit's file."""
    results = []
    for query in fence.question.queries:
        words = ("/run/fence.sh" if word == fence.UNIT_FILE else word for word in query.words)
        done = subprocess.run((*host.enter, *words), capture_output=True, text=True)
        results.append(CommandResult(query, done.returncode, done.stdout, done.stderr))
    return fence.question.parse(results)


def can_connect(source, address, seconds):
    try:
        with source.entered(), socket.create_connection((address, 7946), seconds):
            return True
    except TimeoutError:
        return False


@pytest.mark.parametrize("removals", [[FLUSH_CHAINS], [FLUSH_POLICIES], [FLUSH_CHAINS, FLUSH_POLICIES]])
def test_gossip_passes_only_without_both_layers(host, peer, removals):
    host.sh("; ".join(removals))
    is_open = len(removals) == 2
    seconds = ARRIVAL_SECONDS if is_open else SILENCE_SECONDS
    for own, lost in zip(OWN, LOST, strict=True):
        assert_arrives(peer, host, own, 22)
        assert_arrives(peer, host, own, 7946, expected=is_open)
        assert can_connect(peer, own, seconds) == can_connect(host, lost, seconds) == is_open
    assert read_fence(host).dropped == (set() if is_open else {*LOST})


@pytest.mark.parametrize(
    "damage",
    [
        "iptables -t raw -F PREROUTING",
        f"iptables -t raw -D {fence.CHAIN} 2",
        f"ip xfrm policy delete src {LOST[0]} dst 0.0.0.0/0 proto 17 dport 7946 dir in",
    ],
)
def test_one_missing_entry_is_seen_and_written_again(host, damage):
    whole = read_fence(host)
    host.sh(damage)
    damaged = read_fence(host)
    assert damaged.in_chain & damaged.in_policies == {LOST[1]}
    host.sh(WRITE)
    assert read_fence(host) == whole


def test_whole_fence_is_not_written_again(host):
    assert "-restore" not in host.sh(f"{WRITE.replace('sh ', 'sh -x ', 1)} 2>&1")


def test_fence_drops_exactly_its_addresses_and_leaves_foreign_policies(host, peer):
    host.sh(f"ip xfrm policy add src {OTHER} proto 17 dport 53 dir in action block priority 7946")
    host.sh(f"sh /run/fence.sh {OTHER}")
    assert_arrives(peer, host, OWN[0], 7946)
    assert_dropped(peer, host, OWN[0], 7946, OTHER)
    assert read_fence(host).dropped == {OTHER}
    left = host.sh("sh /run/fence.sh; sh /run/fence.sh; iptables-save; ip6tables-save; ip xfrm policy")
    assert "dport 53" in left
    assert "port 7946" not in left
    assert fence.CHAIN not in left
