"""Tests of the service proof's report, as text and as JSON."""

from __future__ import annotations

import json
from dataclasses import replace

from tests.unit.backends.swarm.services.test_matrix import make_service_proof

from overweave.backends.swarm.services.matrix import MESH_PORT, VIRTUAL_ADDRESS
from overweave.checks.probing.syn_verdicts import NotChecked
from overweave.cli.report import terminal
from overweave.cli.report.proof import services_data, services_text

EXPECTED_TEXT = """\
from  round robin  virtual address  host port  mesh port
a     ok           RED              ok         ok
b     ok           RED              ok         ok
6 of 8 paths to a service green on blue in 0.0 s
  RED a  virtual address: no answer
  RED b  virtual address: no answer
cause: the kernel of b has no IPVS, which virtual addresses and the routing mesh need: run
`modprobe ip_vs`, or install a kernel that has it; --endpoint-mode dnsrr and --publish mode=host work
without it
"""


def test_text_report_shows_table_failures_and_cause(capsys):
    console = terminal.console()
    console.width = 104
    console.print(
        services_text.render_service_proof(make_service_proof(kinds=(VIRTUAL_ADDRESS,), without=("b",)))
    )
    assert [line.rstrip() for line in capsys.readouterr().out.splitlines()] == EXPECTED_TEXT.splitlines()


def test_skipped_service_check_shows_reason_and_counts_as_neither_passed_nor_failed(capsys):
    checks = dict(make_service_proof().checks["a"]) | {MESH_PORT: NotChecked(detail="only IPv4")}
    result = replace(make_service_proof(), checks={"a": checks, "b": checks})
    terminal.console().print(services_text.render_service_proof(result))
    assert "  not checked a, b  mesh port: only IPv4" in capsys.readouterr().out
    assert (result.green, result.red) == (False, ())


def test_json_report_lists_checks_and_hosts_without_ipvs():
    found = json.loads(
        json.dumps(
            services_data.service_proof_to_json(make_service_proof(kinds=(VIRTUAL_ADDRESS,), without=("b",)))
        )
    )
    assert (found["kind"], found["green"], found["without_ipvs"]) == ("services", False, ["b"])
    assert found["checks"]["a"][VIRTUAL_ADDRESS] == {"ok": False, "detail": "no answer"}
