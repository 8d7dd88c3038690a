"""Tests of the proof matrix as terminal text: full reports against golden files, and each part separately."""

from __future__ import annotations

import io
import re
from dataclasses import replace
from pathlib import Path

import pytest
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    LEAK_MESSAGE,
    LEAKED_TRAFFIC,
    VXLAN_CHECKS,
    make_encrypted_proof,
    make_fleet_proof,
    make_hostile_proof,
    make_pair,
    make_proof_without_perl,
    make_two_fault_proof,
)

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import (
    OVERLAY_CHECKS,
    Cause,
    EncryptionTraffic,
    IsolationResult,
    Matrix,
    PairResult,
    PairState,
)
from overweave.cli.report.proof import matrix as matrix_text
from overweave.cli.report.proof.numbers import get_cell_label
from overweave.cli.report.terminal import SafeConsole

GOLDEN = Path(__file__).parents[1] / "golden"


def render_matrix(result, width=80, **more):
    """Render the matrix as for a pipe, without wrapping lines."""
    file = io.StringIO()
    SafeConsole(file=file, width=10_000).print(matrix_text.matrix(result, width, **more))
    return "".join(f"{line.rstrip()}\n" for line in file.getvalue().splitlines())


@pytest.mark.parametrize(
    ("name", "result"),
    [
        ("three-green", make_fleet_proof(3)),
        ("twenty-five-with-two-faults", make_two_fault_proof(25)),
        ("fifty-green", make_fleet_proof(50)),
        ("fifty-with-two-faults", make_two_fault_proof(50)),
    ],
)
def test_matrix_report_matches_golden_file(name, result):
    assert render_matrix(result) == (GOLDEN / f"{name}.txt").read_text()


def render_grid_lines(result, width=80):
    return render_matrix(result, width).split(" directed pairs green")[0].splitlines()[:-1]


@pytest.mark.parametrize("count", [2, 3, 5, 8, 9, 25, 33, 50, 100])
@pytest.mark.parametrize("width", [40, 80, 200])
def test_grid_fits_terminal_width(count, width):
    for result in (make_fleet_proof(count), make_two_fault_proof(count)):
        lines = [
            line
            for line in render_grid_lines(result, width)
            if not line.startswith((". ok", "the ", "all cells"))
        ]
        assert max(map(len, lines), default=0) <= width


def test_summary_names_skipped_host_even_when_all_tested_host_pairs_pass():
    result = replace(make_fleet_proof(2), hosts=("host1", "host2", "host3"))
    output = render_matrix(result, not_asked=("host3",))
    assert "2 of 2 directed pairs green on " in output
    assert "; host3 was not asked\n" in output
    assert re.search(r"^host3 +not measured +not measured +-$", output, re.MULTILINE)


def make_two_host_proof(forward_pair, pair_back=None):
    back = pair_back or make_pair("host2", "host1")
    return Matrix("n", ("host1", "host2"), (forward_pair, back), {})


DEAD_PAIR = make_pair("host2", "host1", red=VXLAN_CHECKS, under_red=("udp-4789",))


@pytest.mark.parametrize(
    ("there", "back", "cell", "written", "mark"),
    [
        (make_pair("host1", "host2", 0.31), None, PairState.OK, "ok 0.31 ms", "."),
        (make_pair("host1", "host2", 40.4), None, PairState.SLOW, "SLOW 40 ms", "~"),
        (make_pair("host1", "host2", 0.3, loss=0.12), None, PairState.SLOW, "SLOW 12% lost", "~"),
        (make_pair("host1", "host2", red=("udp", "icmp")), None, PairState.ONE_WAY, "ASYMMETRIC", ">"),
        (make_pair("host1", "host2", red=VXLAN_CHECKS), DEAD_PAIR, PairState.UNDERLAY, "UNDERLAY", "U"),
        (make_pair("host1", "host2", red=("tcp", "mtu")), None, PairState.OVERLAY, "OVERLAY tcp mtu", "O"),
        (make_pair("host1", "host2", red=OVERLAY_CHECKS[:5]), DEAD_PAIR, PairState.UNDERLAY, "UNDERLAY", "U"),
        (
            replace(make_pair("host1", "host2", red=("tcp",)), underlay={}),
            None,
            PairState.FAILS,
            "RED tcp",
            "X",
        ),
        (
            replace(make_pair("host1", "host2", red=VXLAN_CHECKS), underlay={}),
            DEAD_PAIR,
            PairState.FAILS,
            "RED",
            "X",
        ),
        (PairResult("host1", "host2", {}), None, PairState.UNMEASURED, "not measured", "?"),
    ],
)
def test_cell_shows_word_in_wide_grid_and_symbol_in_narrow_grid(there, back, cell, written, mark):
    green_proof = make_fleet_proof(4)
    overrides = {(p.source, p.target): p for p in (there, back) if p}
    result = replace(
        green_proof, pairs=tuple(overrides.get((p.source, p.target), p) for p in green_proof.pairs)
    )
    assert result.cell("host1", "host2") is cell
    row = render_grid_lines(result)[1]
    assert row.startswith("host1  ")
    assert [part.strip() for part in row.split("  ") if part][2] == written
    lines = render_grid_lines(result, 30)
    assert lines[1].split()[:4] == ["1", "host1", "-", mark]
    assert f"{mark} {get_cell_label(cell)}" in lines[5]


def test_summary_counts_host_pairs_without_results_as_not_measured():
    result = Matrix("n", ("a", "b"), (make_pair("host1", "host2"),), {})
    assert "cells: 2 not measured\n" in render_matrix(result)


def test_round_trip_and_loss_lines_name_worst_pair():
    pairs = (make_pair("host1", "host2", 0.3, loss=0.004), make_pair("host2", "host1", 12.0))
    output = render_matrix(make_two_host_proof(*pairs))
    assert "\nround trip: median 12 ms, worst 12 ms (host2 -> host1)\n" in output
    assert "\nloss: under 1% host1 -> host2\n" in output


def test_report_lists_checks_skipped_because_host_has_no_python():
    assert (
        "\nnot checked: udp, connect, isolation, and the underlay of these hosts: "
        "there is no Python on host2\n"
    ) in render_matrix(make_proof_without_perl(), 200)
    output = render_matrix(replace(make_proof_without_perl(), encryption="ESP"))
    assert "\nnot checked: udp, connect, isolation, clear, and the underlay of these hosts: " in output


def test_non_finite_round_trip_and_loss_are_omitted():
    odd = {"icmp": Verdict(True, "nan ms", float("nan"), float("inf"))}
    output = render_matrix(Matrix("n", ("a", "b"), (PairResult("a", "b", odd, wanted=("icmp",)),), {}))
    assert "round trip" not in output
    assert "loss" not in output


def test_pairs_with_same_overlay_and_underlay_failures_are_merged():
    result = make_fleet_proof(
        5, lambda a, b: {"red": ("tcp",), "under_red": ("mtu",)} if a == "host1" else None
    )
    assert (
        "  RED host1 -> host2  tcp: 1048576 bytes did not come back\n"
        "      underlay: mtu: 0 of 3 arrived\n"
        "      the same: host1 -> host3, host1 -> host4, host1 -> host5\n"
    ) in render_matrix(result)


def test_failed_pairs_beyond_20_are_only_counted():
    def change(source, target):
        return {"red": ("dns",)} if source == "host1" else None

    result = make_fleet_proof(30, change)
    pairs = tuple(
        replace(p, checks={**p.checks, "dns": Verdict(False, f"got {p.target}")}) if p.failed else p
        for p in result.pairs
    )
    output = render_matrix(replace(result, pairs=pairs))
    assert output.count("  RED ") == 20
    assert "  … and 9 more; all are in --json\n" in output


def test_checks_without_verdict_show_as_not_measured():
    output = render_matrix(make_two_host_proof(PairResult("host1", "host2", {"dns": Verdict(True, "x")})))
    assert "  RED host1 -> host2  icmp, udp, connect, tcp, mtu, vxlan: not measured\n" in output


def test_underlay_failure_is_reported_even_if_overlay_passes():
    output = render_matrix(make_two_host_proof(make_pair("host1", "host2", under_red=("icmp",))))
    assert ("\nthe underlay fails and the overlay passes on 1 pair (icmp), as on host1 -> host2\n") in output


def test_same_failure_cause_on_several_hosts_is_printed_once():
    causes = [Cause("r", f"host{n}", "it is odd", "mend it", ("moby#1",)) for n in (1, 2)]
    output = render_matrix(
        make_fleet_proof(3, causes=(*causes, Cause("r", "host3", "it is odd", "mend host3")))
    )
    assert "\ncause: host1, host2: it is odd (moby#1)\n  fix: mend it\n" in output
    assert "\ncause: host3: it is odd\n  fix: mend host3\n" in output
    many = tuple(Cause("r", f"host{n}", f"seen {n}", "mend it") for n in range(25))
    assert "\n… and 5 more causes; all are in --json\n" in render_matrix(make_fleet_proof(3, causes=many))


def test_report_shows_network_isolation_breach_or_else_number_of_blocked_probes():
    tried = (IsolationResult("host1", "10.0.0.9", ""), IsolationResult("host2", "10.0.0.9", "HTTP 200"))
    assert "\nNOT ISOLATED host2 reaches 10.0.0.9: HTTP 200\n" in render_matrix(
        make_fleet_proof(3, isolation=tried)
    )
    assert "\nisolation: ok (1 probe was blocked)\n" in render_matrix(
        make_fleet_proof(3, isolation=tried[:1])
    )


def test_encrypted_overlay_shows_clear_and_encrypted_packet_counts():
    assert "\nclear: 0 packets, 420 encrypted (ESP)\n" in render_matrix(make_encrypted_proof())
    assert "clear:" not in render_matrix(make_fleet_proof(3))
    output = render_matrix(make_encrypted_proof(host2=LEAKED_TRAFFIC))
    assert f"\nNOT ENCRYPTED host2: {LEAK_MESSAGE}\nclear: 37 packets, 285 encrypted (ESP)\n" in output
    output = render_matrix(make_encrypted_proof(host2=EncryptionTraffic()))
    assert "\nNOT ENCRYPTED host2: no encrypted packet left it: nothing is proven\n" in output


def test_summary_line_says_which_checks_ran_and_between_which_containers():
    result = make_fleet_proof(3, checks=OVERLAY_CHECKS[:2], between="containers of users", seconds=0)
    assert "\n6 of 6 directed pairs green on overweave (dns, icmp), between containers of users\n" in (
        render_matrix(result)
    )


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_hostile_strings_cannot_add_lines(word):
    tame, output = render_matrix(make_hostile_proof("tame")), render_matrix(make_hostile_proof(word))
    assert output.count("\n") == tame.count("\n")
    assert max(map(len, output.splitlines())) < 6000


def test_shortened_host_names_with_common_prefix_stay_distinct():
    hosts = [f"production-docker-worker-{n}.eu-central-1.corp.test" for n in ("01", "02")]
    assert list(matrix_text.shorten_names([*hosts, "db"]).values()) == [
        "productio…ker-01.eu-",
        "productio…ker-02.eu-",
        "db",
    ]


@pytest.mark.parametrize(
    ("under_red", "line"), [((), "mtu, udp-8472, tcp"), (("udp-4789",), "udp-8472: 0 of 3")]
)
def test_underlay_check_shows_custom_vxlan_port(under_red, line):
    red = make_fleet_proof(2, lambda *_: {"red": VXLAN_CHECKS, "under_red": under_red}, vxlan_port=8472)
    stream = io.StringIO()
    SafeConsole(file=stream, width=200).print(matrix_text.matrix(red))
    assert line in stream.getvalue()
    assert "4789" not in stream.getvalue()
