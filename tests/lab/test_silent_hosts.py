"""One host that does not answer blinds nobody: looks go on without it, and changes say how they would."""

from __future__ import annotations

import json

import pytest
from tests.lab.marks import on_current

from overweave.remote.ssh.errors import NOT_ACCEPTED

pytestmark = pytest.mark.lab

REFUSED = "unreachable: {} port 22: Connection refused"


@pytest.fixture
def silent(deployed):
    """The bed, where host2 lets nobody in, and why."""
    deployed.undo.append(lambda: deployed.do("host2", "systemctl start ssh"))
    deployed.do("host2", "systemctl stop ssh")
    return deployed, REFUSED.format(deployed.lab.host("host2").address)


def told(ran):
    assert ran.status == 3, ran
    found = json.loads(ran.out)
    assert [its["host"] for its in found["not_asked"]] == ["host2"]
    return found


@on_current
def test_looks_go_on_without_a_host_that_does_not_answer(silent):
    bed, why = silent
    proof = told(bed.fab("validate-overlay", "--json", "-"))
    assert proof["not_asked"][0]["why"] == why
    assert [(p["from"], p["to"], p["green"]) for p in proof["pairs"]] == [
        ("host1", "host3", True),
        ("host3", "host1", True),
    ]
    assert proof["green"] is False

    checkup = told(bed.fab("doctor", "--json", "-"))
    assert checkup["healthy"] is False
    assert [(f["check"], f["host"]) for f in checkup["findings"]] == [("host.silent", "host2")]

    status = bed.fab("status")
    assert status.status == 3
    assert "host3 " in status.out
    assert f"\nhost2 was not asked: {why}\n  -> {NOT_ACCEPTED}\n" in status.out


@on_current
def test_changes_need_all_hosts_and_say_how_they_go_without(silent):
    bed, why = silent
    before = bed.state()
    ran = bed.deploy()
    assert ran.status == 3
    assert ran.said == (
        f"overweave: host2: {why}\n"
        f"  -> {NOT_ACCEPTED}\n"
        "  nothing was changed: this command needs all of its hosts\n"
        "  -> to go on without host2, use -H host1,host3\n"
        "  -> if host2 is gone for good: `fab remove-host host2 --dead`"
    )
    assert bed.state() == before
