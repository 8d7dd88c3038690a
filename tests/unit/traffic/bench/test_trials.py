"""Tuning trials: which settings are tried, what counts as a gain, and how results are reported."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from tests.golden.large_fleet import render_reports
from tests.unit.cli.report.test_bench_text import make_benchmark, make_measured_pair

from overweave.cli.report import bench_data, bench_text
from overweave.core.command import CommandResult, query
from overweave.remote.facts.installed.tuning import FILES, LinkSettings, parse_link_settings
from overweave.traffic.bench.settings import (
    explain_skipped_settings,
    list_tuning_candidates,
    suggest_speedups,
)
from overweave.traffic.bench.trials import TURNS, RateComparison, Trial, run_trial, schedule_trial_rounds

ETHTOOL = """\
tx-checksumming: off
\ttx-checksum-ipv4: off [fixed]
\ttx-checksum-ip-generic: off
\ttx-tcp-segmentation: off [requested on]
generic-segmentation-offload: off
generic-receive-offload: on
driver: veth
"""
UNTUNED_LINK = LinkSettings("eth0", "veth", frozenset({"tx-checksum-ip-generic"}))
BASELINE_RATES = (100, 101, 102, 103, 104, 105)


def test_nic_tuning_skips_fixed_offloads_and_is_undone_when_its_systemd_unit_stops():
    answers = [
        CommandResult(query("true"), 0, out, "") for out in (ETHTOOL, '[{"qdisc": "mq", "txqlen": 10}]', "")
    ]
    (offloads,), (queue,) = list_tuning_candidates({"a": parse_link_settings("eth0", answers)}).values()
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
def test_untunable_interface_is_skipped_with_reason(change, why):
    link = replace(UNTUNED_LINK, **change)
    assert list_tuning_candidates({"a": link}) == {}
    (reason,) = explain_skipped_settings(link)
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
def test_tuning_gain_must_be_large_and_consistent_across_runs(on, helps, harms):
    one = RateComparison(("a", "b"), "one", BASELINE_RATES, on)
    assert (one.helps, one.harms) == (helps, harms)


def make_trial(rate):
    turns = [[make_measured_pair("a", "b", over=rate(turn, is_on))] for turn, is_on in enumerate(TURNS)]
    return run_trial("offloads", {"a": "ethtool"}, lambda: turns)


@pytest.mark.parametrize(("ratio_back", "times_kept"), [(1.0, 500), (0.6, 0)])
def test_gain_in_one_direction_is_rejected_by_real_loss_in_the_other_but_not_by_noise(ratio_back, times_kept):
    dice = random.Random(1)

    def measure_turns():
        return [
            [
                make_measured_pair(*ends, over=dice.uniform(2, 3) * (ratio if is_on else 1))
                for ends, ratio in (("ab", 4.0), ("ba", ratio_back))
            ]
            for is_on in TURNS
        ]

    trials = [run_trial("offloads", {"a": "ethtool"}, measure_turns) for _ in range(500)]
    assert sum(trial.kept == ("a",) for trial in trials) == times_kept


def test_random_noise_or_steadily_rising_throughput_does_not_count_as_tuning_gain():
    dice = random.Random(1)
    assert sum(bool(make_trial(lambda *_: dice.uniform(1, 9)).kept) for _ in range(1000)) <= 5
    assert make_trial(lambda turn, _: 2**turn).kept == ()


def test_nic_tuning_that_raises_throughput_is_not_kept_where_it_lowers_request_rate():
    gains = [RateComparison(tuple(ends), "one", BASELINE_RATES, (200,) * 6) for ends in ("ab", "cd")]
    loss = RateComparison(("b", "a"), "requests", BASELINE_RATES, (50,) * 6)
    assert Trial("gro", dict.fromkeys("abc", ""), (*gains, loss)).kept == ("c",)


def test_tuning_benchmark_measures_each_tuned_host_as_sender_and_receiver():
    assert schedule_trial_rounds("abcde", "de") == [(tuple(ends),) for ends in ("cd", "dc", "ea", "ae")]


def test_tuning_report_shows_old_and_new_throughput_plus_cpu_load_and_advice():
    before, after = (
        make_benchmark(make_measured_pair("a", "b", over=1e9)),
        make_benchmark(make_measured_pair("a", "b")),
    )
    after = replace(after, advice=suggest_speedups(after, {"b": UNTUNED_LINK}))
    trials = [make_trial(lambda _, is_on: 8e9 if is_on else 1e9), Trial("gro", {"a": ""}, error="a: no")]
    said = " ".join(render_reports(bench_text.render_tuning(before, trials, after)).split())
    assert "overlay 1.0 of 2 / -" in said
    assert "to go faster: b: `overweave bench-overlay --tune` tries offloads" in said
    assert "a -> b 1 stream, Gbit/s 1.0 8.0 8.00 better" in said
    assert "gro on a: not tried, because the command failed on a: no" in said
    assert "before after 1 stream, Gbit/s 1.0 8.0" in said
    assert [one["kept"] for one in bench_data.tuning_to_json(before, trials, after)["trials"]] == [["a"], []]
