"""What is tried, what counts as a gain, and how that is told."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from tests.golden.large_fleet import shown
from tests.unit.cli.report.test_bench_text import pair, result

from overweave.cli.report import bench_data, bench_text
from overweave.core.command import Result, query
from overweave.overlay.bench.settings import advice, candidates, left_alone
from overweave.overlay.bench.trials import TURNS, Comparison, Trial, compare, trial_rounds
from overweave.remote.facts.tuning import FILES, LinkSettings, parse_link

ETHTOOL = """\
tx-checksumming: off
\ttx-checksum-ipv4: off [fixed]
\ttx-checksum-ip-generic: off
\ttx-tcp-segmentation: off [requested on]
generic-segmentation-offload: off
generic-receive-offload: on
driver: veth
"""
SLOW = LinkSettings("eth0", "veth", frozenset({"tx-checksum-ip-generic"}))
STEADY = (100, 101, 102, 103, 104, 105)


def test_only_what_can_be_switched_is_tried_and_its_unit_knows_the_way_back():
    answers = [Result(query("true"), 0, out, "") for out in (ETHTOOL, '[{"qdisc": "mq", "txqlen": 10}]', "")]
    (offloads,), (queue,) = candidates({"a": parse_link("eth0", answers)}).values()
    assert offloads.command == "ethtool -K eth0 tx-checksum-ip-generic on gso on"
    assert (
        "Post=/usr/bin/env ethtool -K eth0 tx-checksum-ip-generic off gso off\n"
        in offloads.files[FILES["offloads"]]
    )
    assert "Post=/usr/bin/env ip link set dev eth0 txqueuelen 10\n" in queue.files[FILES["queue"]]
    assert "stop overweave-tune-queue.service" in queue.undo().text


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"driver": "vmxnet3"}, "moby#41775"),
        ({"driver": "bonding"}, "moby#41775"),
        ({"off": None}, "install ethtool"),
        ({"interface": "a%n"}, "can't name"),
        ({"tuned": ("offloads",)}, "systemctl restart"),
    ],
)
def test_what_is_left_alone_has_its_reason(change, why):
    link = replace(SLOW, **change)
    assert candidates({"a": link}) == {}
    (reason,) = left_alone(link)
    assert why in reason


@pytest.mark.parametrize(
    ("on", "helps", "harms"),
    [
        ((120,) * 6, True, False),
        ((106,) * 6, False, False),
        ((104, *(200,) * 5), False, False),
        ((90,) * 6, False, True),
        ((0, *(200,) * 5), False, True),
    ],
)
def test_a_gain_is_large_and_seen_at_every_turn(on, helps, harms):
    one = Comparison(("a", "b"), "one", STEADY, on)
    assert (one.helps, one.harms) == (helps, harms)


def trial(rate):
    turns = [[pair("a", "b", over=rate(turn, is_on))] for turn, is_on in enumerate(TURNS)]
    return Trial("offloads", {"a": "ethtool"}, compare(turns))


def test_noise_and_drift_are_no_gain():
    dice = random.Random(1)
    assert sum(bool(trial(lambda *_: dice.uniform(1, 9)).kept) for _ in range(1000)) <= 5
    assert trial(lambda turn, _: 2**turn).kept == ()


def test_a_host_keeps_nothing_that_costs_it_elsewhere():
    gains = [Comparison(tuple(ends), "one", STEADY, (200,) * 6) for ends in ("ab", "cd")]
    loss = Comparison(("b", "a"), "requests", STEADY, (50,) * 6)
    assert Trial("gro", dict.fromkeys("abc", ""), (*gains, loss)).kept == ("c",)


def test_each_changed_host_sends_and_receives():
    assert trial_rounds("abcde", "de") == [(tuple(ends),) for ends in ("cd", "dc", "ea", "ae")]


def test_reports_have_before_and_after_the_cpu_and_advice():
    before, after = result(pair("a", "b", over=1e9)), result(pair("a", "b"))
    after = replace(after, advice=advice(after, {"b": SLOW}))
    trials = [trial(lambda _, is_on: 8e9 if is_on else 1e9), Trial("gro", {"a": ""}, error="a: no")]
    said = " ".join(shown(bench_text.tuning(before, trials, after)).split())
    assert "overlay 1.0 of 2 / -" in said
    assert "to go faster: b: `fab bench-overlay --tune` tries offloads" in said
    assert "a -> b 1 stream, Gbit/s 1.0 8.0 8.00 better" in said
    assert "gro on a: not tried, because the command failed on a: no" in said
    assert "before after 1 stream, Gbit/s 1.0 8.0" in said
    assert [one["kept"] for one in bench_data.tuning(before, trials, after)["trials"]] == [["a"], []]
