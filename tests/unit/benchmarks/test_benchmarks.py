"""Tests of the benchmarks' calculations: medians, targets, verdicts and the chart."""

from __future__ import annotations

import itertools
import json
import xml.etree.ElementTree as ET
from argparse import ArgumentTypeError
from pathlib import Path

import pytest
from benchmarks.__main__ import chosen, numbers
from benchmarks.deployments import Series, last_words, ratio, table
from benchmarks.inventories import measure, texts
from benchmarks.picture import Line, draw, spread, step
from benchmarks.process import Ended, environment, run
from benchmarks.soak import HEALED, Round, judge, summary
from benchmarks.targets import targets
from benchmarks.tools import ansible_inventory, deploy, parse_revision
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.model import Access, Fleet, Host, ImageArchive, Images, Store
from overweave.inventory.load import parse_fleet

ROOT = Path(__file__).parents[3]


def make_series(hosts=3, **overrides):
    results = Series(hosts)
    for deployed, again in ((7.0, 1.5), (5.0, 1.3), (6.0, 1.4)):
        results.add(
            "overweave", {"deploy": deployed, "again": again, "proof": 2.0, "memory": 80.0} | overrides
        )
    results.add("script", {"deploy": 5.0})
    results.add("ansible", {"deploy": 13.0, "again": 7.0})
    return results


def test_table_shows_ratio_between_two_revisions():
    results = make_series()
    results.add("before", {"deploy": 8.0, "again": 2.8})
    assert table(results, ("before", "overweave"))[:4] == [
        "3 hosts, medians              before   overweave   ratio",
        "  clean deployment            8.00 s      6.00 s    0.75",
        "  again, nothing to do        2.80 s      1.40 s    0.50",
        "  proof of all pairs               -      2.00 s",
    ]


def test_unknown_revision_is_refused():
    with pytest.raises(ArgumentTypeError, match="'nowhere' is no revision"):
        parse_revision("nowhere")


def test_table_and_json_show_median_per_tool():
    assert table(make_series(), ("overweave", "script", "ansible")) == [
        "3 hosts, medians           overweave      script     ansible",
        "  clean deployment            6.00 s      5.00 s     13.00 s",
        "  again, nothing to do        1.40 s           -      7.00 s",
        "  proof of all pairs          2.00 s           -           -",
        "  memory of the tool        80.00 MB           -           -",
    ]
    assert ratio(make_series(), "script", "deploy") == 1.2
    assert ratio(make_series(), "script", "again") is None
    assert json.loads(json.dumps(make_series().as_data()))["figures"][0] == {
        "tool": "overweave",
        "what": "deploy",
        "unit": "s",
        "median": 6.0,
        "runs": [7.0, 5.0, 6.0],
        "failed": 0,
    }


def test_failed_runs_are_shown_but_excluded_from_medians():
    results = Series(3, engine="28")
    results.add("overweave", {"deploy": 4.0, "again": 1.0})
    results.add("ansible", {"deploy": 16.0})
    results.failures.update([("ansible", "deploy"), ("ansible", "again")])
    assert table(results, ("overweave", "ansible"))[1:] == [
        "  clean deployment            4.00 s     16.00 s",
        "    failed, not counted            -      1 of 2",
        "  again, nothing to do        1.00 s           -",
        "    failed, not counted            -      1 of 1",
    ]
    data = json.loads(json.dumps(results.as_data()))
    assert data["failed"] == {"ansible": 2}
    assert [(figure["median"], figure["failed"]) for figure in data["figures"][2:]] == [(16.0, 1), (None, 1)]


def test_single_slow_deployment_misses_tail_latency_target():
    results = Series(10)
    for seconds in (12.0, 11.0, 31.0, 12.0, 13.0):
        results.add("overweave", {"deploy": seconds})
    assert list(map(str, targets(results))) == [
        "slowest of 5 deployments on 10 hosts, against their median: 2.58 x, at most 1.5 x: MISSED"
    ]


def test_each_performance_target_is_reported_as_met_missed_or_not_measured():
    assert list(map(str, targets(make_series()))) == [
        "deploy, against bare ssh with the same store: at most 1.1 x: not measured",
        "deploy, against bare ssh: 1.20 x, at most 1.3 x: met",
        "deploy, against Ansible: 0.46 x, at most 0.6 x: met",
        "nothing to do, against Ansible: 0.20 x, at most 0.2 x: met",
        "nothing to do: 1.40 s, at most 1 s: MISSED",
    ]
    assert list(map(str, targets(make_series(25, proof=6.5)))) == [
        "deploy on 25 hosts: 6.00 s, at most 40 s: met",
        "slowest proof of 600 pairs: 6.50 s, at most 4 s: MISSED",
        "gossip of 25 engines: at most 0.2 s: not measured",
        "memory: 80.00 MB, at most 150 MB: met",
    ]
    assert targets(make_series(10)) == []


def test_performance_targets_depend_on_host_count_docker_version_and_network_latency():
    fleets = (Series(3, engine="28"), Series(3, delay=25), Series(3, delay=5), Series(100))
    assert [[target.limit for target in targets(fleet)] for fleet in fleets] == [
        [1.2, 0.4, 5, 1],
        [15, 1.5],
        [],
        [200],
    ]


def test_failed_tool_output_is_truncated_to_last_lines():
    done = Ended(1, 1.0, 80.0, "a\n" * 100 + "b" * 2000 + "\n", "the end\n")
    assert last_words(done, 3) == "a\n" + "b" * 1000 + "\nthe end"


def make_proof_json(green, pairs):
    return json.dumps({"pairs": [{"green": n < green} for n in range(pairs)]})


@pytest.mark.parametrize(
    ("status", "told", "why"),
    [
        (0, make_proof_json(6, 6), ""),
        (1, make_proof_json(5, 6), "exit code 1"),
        (0, make_proof_json(5, 6), "5 of 6 pairs"),
        (0, make_proof_json(2, 2), "2 of 6 pairs"),
        (0, "", "0 of 6 pairs"),
        (0, make_proof_json(12, 12), "12 of 6 pairs"),
    ],
)
def test_soak_deployment_passes_only_if_exactly_the_expected_host_pairs_connect(status, told, why):
    assert judge(Ended(status, 3.0, 80.0, "", ""), told, 3).why == why


def test_soak_summary_counts_self_repaired_deployments_and_lists_failed_ones():
    healed = judge(
        Ended(0, 3.0, 80.0, "", f"  3.0 s  5 {HEALED}, without a restart\n"), make_proof_json(6, 6), 3
    )
    assert healed.healed
    red = Round(1.0, 0, 6, False, "exit code 1")
    assert summary([healed, red, healed]) == [
        "2 of 3 deployments ended green; 2 needed healing",
        "red: 2",
    ]
    assert summary([healed]) == ["1 of 1 deployments ended green; 1 needed healing"]


def test_self_repair_message_that_soak_test_searches_for_exists_in_deploy_source():
    assert HEALED in (ROOT / "src/overweave/cli/commands/deploy.py").read_text()


def test_host_count_and_tool_arguments_are_parsed_and_validated():
    assert numbers("3,25") == (3, 25)
    assert chosen("script,overweave") == ("script", "overweave")
    for text in ("0", "3,", "x", "", "-3"):
        with pytest.raises(ArgumentTypeError) as caught:
            numbers(text)
        assert str(caught.value) == f"'{text}' are no numbers of hosts, as in 3 or 3,25"
    with pytest.raises(ArgumentTypeError) as caught:
        chosen("salt")
    assert str(caught.value) == "'salt': there are overweave, script, same-store, ansible, encrypted, routed"


FLEET = Fleet(
    (
        Host("host1", Access("10.0.0.1", "root", key=Path("/k"), known_hosts=Path("/h"))),
        Host("host2", Access("10.0.0.2", "root", key=Path("/k"), known_hosts=Path("/h"))),
    ),
    store=Store(image="consul:1"),
    images=Images(
        "busybox:1", {"consul:1": ImageArchive(Path("/c.tar")), "busybox:1": ImageArchive(Path("/b.tar"))}
    ),
)


def test_shell_script_and_ansible_baselines_get_the_benchmarked_fleets_hosts_and_images(tmp_path):
    script = deploy("script", FLEET, tmp_path / "inventory.yml", anchors=True)
    assert script.words[1:] == (
        "/k", "/h", "consul:1", "/c.tar", "busybox:1", "/b.tar", "10.0.0.1", "10.0.0.2",
    )  # fmt: skip
    assert script.env == {"ANCHORS": "yes"}
    swarm = deploy("script", FLEET, tmp_path / "inventory.yml", anchors=False, swarm=True)
    assert swarm.words[1:] == ("/k", "/h", "busybox:1", "/b.tar", "1", "10.0.0.1", "10.0.0.2")
    assert ansible_inventory(FLEET) == (
        "[all]\n"
        "host1 ansible_host=10.0.0.1 ansible_user=root ansible_ssh_private_key_file=/k "
        "ansible_ssh_common_args='-o UserKnownHostsFile=/h'\n"
        "host2 ansible_host=10.0.0.2 ansible_user=root ansible_ssh_private_key_file=/k "
        "ansible_ssh_common_args='-o UserKnownHostsFile=/h'\n"
        "[store]\n"
        "host1\n"
    )


def test_process_runner_reports_status_output_and_child_memory():
    small = run(("sh", "-c", "echo out; echo err >&2; exit 3"), cwd="/")
    assert (small.status, small.out, small.err) == (3, "out\n", "err\n")
    assert small.megabytes < 15
    assert 0 < small.seconds < 10
    assert run(("sh", "-c", 'echo "$PWD $HELLO"'), cwd="/", env={"HELLO": "you"}).out == "/ you\n"
    large = run(("perl", "-e", '$x = "y" x 64_000_000'), cwd="/")
    assert large.megabytes > 60
    assert run(("sh", "-c", "kill -9 $$"), cwd="/").status == -9


def test_benchmark_environment_allows_bytecode_cache_and_extra_variables():
    output = run(("env",), cwd="/", env={"PYTHONPATH": "/x"}).out
    assert "PYTHONPATH=/x" in output
    assert "PYTHONDONTWRITEBYTECODE" not in output
    assert environment({"A": "b"})["A"] == "b"


@given(st.floats(0.001, 1e6))
def test_chart_grid_step_is_a_round_number_giving_at_most_six_intervals(largest):
    distance = step(largest)
    assert largest <= 6 * distance * (1 + 1e-9)
    assert largest >= distance
    assert f"{distance:.0e}"[0] in "125"


@given(st.dictionaries(st.integers(), st.floats(0, 400), max_size=6))
def test_chart_labels_do_not_overlap(wanted):
    heights = sorted(spread(wanted, 16).values())
    assert all(b - a >= 16 - 1e-6 for a, b in itertools.pairwise(heights))
    assert set(spread(wanted, 16)) == set(wanted)


def test_chart_is_valid_svg_with_title_labels_and_points():
    lines = [Line("deploy <a>", [(3, 5.0), (50, 20.0)]), Line("proof", [(3, 1.0), (50, 19.9)])]
    root = ET.fromstring(draw("Time & hosts", lines))
    texts = [e.text for e in root.iter("{http://www.w3.org/2000/svg}text")]
    assert texts[0] == "Time & hosts"
    assert {"0 s", "5 s", "20 s", "3", "50", "hosts", "deploy <a>, 20.0 s", "proof, 19.9 s"} <= set(texts)
    assert len(list(root.iter("{http://www.w3.org/2000/svg}circle"))) == 4
    single = ET.fromstring(draw("one", [Line("one", [(3, 1.0)])]))
    assert single.get("viewBox") == "0 0 760 380"


def test_inventories_of_each_format_have_the_same_hosts():
    for text in texts(300).values():
        assert parse_fleet(text).hosts[299].access.address == "10.0.1.44"


def test_inventory_benchmark_reports_positive_time_for_yaml():
    name, seconds = next(measure(3, 1))
    assert name == "YAML"
    assert seconds > 0
