"""With one host unreachable, read-only tasks continue, and changing tasks say how to go on without it."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import on_current

from overweave.remote.ssh.errors import REFUSED_HINT

pytestmark = pytest.mark.lab

REFUSED = "unreachable: {} port 22: Connection refused"


@pytest.fixture
def silent(deployed):
    """Stop sshd on host2, and return the bed and the expected error message."""
    deployed.undo.append(lambda: deployed.do("host2", "systemctl start ssh"))
    deployed.do("host2", "systemctl stop ssh")
    return deployed, REFUSED.format(deployed.lab.host("host2").address)


def parse_partial_report(result):
    assert result.status == 3, result
    report = json.loads(result.out)
    assert [entry["host"] for entry in report["not_asked"]] == ["host2"]
    return report


@on_current
def test_read_only_tasks_continue_without_unreachable_host(silent):
    bed, why = silent
    proof = parse_partial_report(bed.fab("validate-overlay", "--json", "-"))
    assert proof["not_asked"][0]["why"] == why
    assert [(p["from"], p["to"], p["green"]) for p in proof["pairs"]] == [
        ("host1", "host3", True),
        ("host3", "host1", True),
    ]
    assert proof["green"] is False

    checkup = parse_partial_report(bed.fab("doctor", "--json", "-"))
    assert checkup["healthy"] is False
    assert [(f["check"], f["host"]) for f in checkup["findings"]] == [("host.silent", "host2")]

    status = bed.fab("status")
    assert status.status == 3
    assert "host3 " in status.out
    assert f"\nhost2 was not asked: {why}\n  -> {REFUSED_HINT}\n" in status.out


@on_current
def test_deploy_refuses_unreachable_host_and_suggests_alternatives(silent):
    bed, why = silent
    before = bed.state()
    ran = bed.deploy()
    assert ran.status == 3
    assert ran.said == (
        f"overweave: host2: {why}\n"
        f"  -> {REFUSED_HINT}\n"
        "  nothing was changed: this command needs all of its hosts\n"
        "  -> to go on without host2, add --skip-unreachable\n"
        "  -> before a first deployment, or with a cluster store, use -H host1,host3\n"
        "  -> if host2 is gone for good: `overweave remove-host host2 --dead`"
    )
    assert bed.state() == before
