"""Benchmark rounds cover every pair of hosts once, and use no host twice in a round."""

from __future__ import annotations

from collections import Counter
from itertools import combinations

from hypothesis import given
from hypothesis import strategies as st

from overweave.traffic.bench.schedule import limit_rounds, schedule_rounds

HOSTS = st.integers(0, 60).map(lambda n: tuple(f"host{i}" for i in range(1, n + 1)))


@given(HOSTS)
def test_no_host_appears_twice_in_benchmark_round(hosts):
    for pairs in schedule_rounds(hosts):
        busy = [host for pair in pairs for host in pair]
        assert len(busy) == len(set(busy))


@given(HOSTS)
def test_every_host_pair_is_scheduled_once_in_minimal_rounds(hosts):
    made = schedule_rounds(hosts)
    assert sorted(tuple(sorted(p)) for pairs in made for p in pairs) == sorted(
        tuple(sorted(p)) for p in combinations(hosts, 2)
    )
    assert len(made) == (len(hosts) - 1 + len(hosts) % 2 if len(hosts) > 1 else 0)


@given(HOSTS)
def test_schedule_balances_sender_and_receiver_roles(hosts):
    sends = Counter(source for pairs in schedule_rounds(hosts) for source, _ in pairs)
    for host in hosts:
        assert abs(2 * sends[host] - (len(hosts) - 1)) <= len(hosts) / 2 + 1


def test_schedule_is_deterministic():
    assert schedule_rounds(["a", "b", "c", "d"]) == schedule_rounds(["a", "b", "c", "d"])
    assert schedule_rounds(["a", "b"]) == [(("a", "b"),)]
    assert schedule_rounds(["a"]) == []


def test_limiting_number_of_benchmark_rounds_returns_the_host_pairs_left_out():
    kept, left = limit_rounds(schedule_rounds([f"host{n}" for n in range(25)]), 5)
    assert [len(pairs) for pairs in kept] == [12] * 5
    assert len(left) == 300 - 60
    assert not set(left) & {pair for pairs in kept for pair in pairs}
