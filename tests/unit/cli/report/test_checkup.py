"""Tests of the reports of doctor and repair, as text in 80 columns and as JSON."""

from __future__ import annotations

import io
import json

from rich.console import Group
from tests.unit.checks.doctor.overlay import (
    Overlay,
    make_fdb_entry,
    make_neighbour,
    make_overlay_namespace,
    vtep,
)

from overweave.checks.doctor.plan import plan_repair
from overweave.cli.report import data, findings_text
from overweave.cli.report.terminal import SafeConsole
from overweave.core.errors import UsageError
from overweave.core.findings import warning
from overweave.fleet.fault import Checkup
from overweave.remote.apply.fleet_context import Done


def make_checkup(overlay):
    return Checkup(overlay.site.fleet.names, tuple(overlay.faults()), 1.25)


def render_text(renderable):
    file = io.StringIO()
    SafeConsole(file=file, width=80).print(renderable)
    return "".join(f"{line.rstrip()}\n" for line in file.getvalue().splitlines())


def make_overlay_with_wrong_vtep():
    overlay = Overlay()
    overlay.change(1, forwarding=(make_fdb_entry(2, vtep=vtep(3)), make_fdb_entry(3)))
    return overlay


def test_healthy_doctor_report_points_out_that_no_test_packets_were_sent():
    assert render_text(findings_text.render_checkup(make_checkup(Overlay()))) == (
        "healthy: 3 hosts in 1.2 s: nothing found\n"
        "No packets were sent. Run `overweave check` to test from each container.\n"
    )


def test_finding_shows_host_problem_impact_and_fix():
    assert render_text(findings_text.render_checkup(make_checkup(make_overlay_with_wrong_vtep()))) == (
        "NOT healthy: 3 hosts in 1.2 s: 1 error\n"
        "ERROR   host1: the FDB entry for app-host2 on host2 (10.211.0.3 on overweave)\n"
        "            leads to 10.0.0.13, not to 10.0.0.12\n"
        "        why: packets for it go to another host, and those that come from it are\n"
        "             dropped (moby#52661)\n"
        "        fix: `overweave repair` rewrites it\n"
    )


def test_findings_differing_only_by_host_are_merged():
    def make_warning(host, seen="it has no Perl", **more):
        return warning("pairs.measured", seen, fix="install it", host=host, **more)

    found = [
        make_warning("web1"),
        make_warning("db1", "it is old"),
        *(make_warning(f"web{n}") for n in (2, 3)),
        make_warning("web4", peer="web1"),
    ]
    assert render_text(Group(*findings_text.render_findings(found))) == (
        "WARNING web[1-3]: it has no Perl\n"
        "        fix: install it\n"
        "WARNING db1: it is old\n"
        "        fix: install it\n"
        "WARNING web4 -> web1: it has no Perl\n"
        "        fix: install it\n"
    )


def test_long_findings_list_is_truncated():
    overlay = Overlay()
    overlay.change(
        1, neighbours=(*make_overlay_namespace(1).neighbours, *(make_neighbour(n) for n in range(10, 50)))
    )
    lines = render_text(findings_text.render_checkup(make_checkup(overlay))).splitlines()
    assert lines[0] == "healthy: 3 hosts in 1.2 s: 40 notes"
    assert lines[-3] == "… and 10 more; all are in --json"


def test_doctor_json_lists_findings_with_repair_steps():
    found = data.checkup_to_json(make_checkup(make_overlay_with_wrong_vtep()))
    assert json.loads(json.dumps(found)) == found
    assert {key: found[key] for key in ("version", "kind", "healthy", "seconds", "hosts")} == {
        "version": 1,
        "kind": "doctor",
        "healthy": False,
        "seconds": 1.25,
        "hosts": ["host1", "host2", "host3"],
    }
    (finding,) = found["findings"]
    assert finding["check"] == "rows.vtep"
    assert finding["repair"] == [
        "on network overweave: write the entries of 10.211.0.3 (02:42:0a:d3:00:03) at 10.0.0.12; "
        "delete the entries of 02:42:0a:d3:00:03 at 10.0.0.13"
    ]


def test_repair_json_lists_repair_plan_and_problems_found_before_and_after():
    overlay = make_overlay_with_wrong_vtep()
    before = make_checkup(overlay)
    plan = plan_repair(overlay.live(), before.faults)
    done = Done(steps=list(plan.steps), islands=[("host1", "host2"), ("host3",)])
    found = data.repair_to_json(before, plan, done, make_checkup(Overlay()), 4.5)
    assert json.loads(json.dumps(found)) == found
    assert (found["kind"], found["healthy"], found["changed"], found["seconds"]) == (
        "repair",
        True,
        True,
        4.5,
    )
    assert found["islands"] == [["host1", "host2"], ["host3"]]
    assert [finding["check"] for finding in found["before"]] == ["rows.vtep"]
    assert [stage["title"] for stage in found["stages"]] == ["rows"]
    assert (found["after"], found["error"]) == ([], None)
    failed = data.repair_to_json(before, plan, done, before, 4.5, error=UsageError("x", hint="y"))
    assert failed["error"] == "x\n  -> y"
