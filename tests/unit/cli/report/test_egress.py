"""The egress of a deployment is in each report of its proof."""

from __future__ import annotations

import io
from xml.etree import ElementTree

from tests.unit.cli.report.fleets import AT, without_egress
from tests.unit.cli.report.test_data import VALIDATOR, written
from tests.unit.cli.report.test_prometheus import read, value

from overweave.cli.report.junit import junit
from overweave.cli.report.matrix import matrix
from overweave.cli.report.terminal import SafeConsole


def test_as_text():
    file = io.StringIO()
    SafeConsole(file=file, width=1000).print(matrix(without_egress()))
    assert "\ncause: host1: its anchor container can't reach db:5432: a reset\n" in file.getvalue()
    assert "\negress from the anchors: 1 failed, 1 passed, 1 accepted\n" in file.getvalue()
    assert "\negress was not measured on host4: no Python\n" in file.getvalue()


def test_as_json():
    proof = written(without_egress())
    VALIDATOR.validate(proof)
    assert proof["green"] is False
    assert proof["egress"][0] == {"from": "host1", "to": "db:5432", "state": "failed", "detail": "a reset"}


def test_as_tests():
    suite = ElementTree.fromstring(junit(without_egress(), AT)).find("testsuite[@name='egress']")
    assert [[(it.tag, it.get("message")) for it in case] for case in suite.iter("testcase")] == [
        [("failure", "a reset")],
        [],
        [("skipped", "accepted: no answer")],
        [("skipped", "unmeasured: no Python")],
    ]


def test_as_metrics():
    found = read(without_egress())
    assert [value(found, "egress_ok", source=f"host{n}", target="db:5432") for n in (1, 2)] == [0, 1]
    assert sum(name == "overweave_egress_ok" for name, _ in found) == 2
    assert value(found, "proof_green") == 0
