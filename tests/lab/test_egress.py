"""A deployment tests egress, and `fab check` reports the same fault in every format."""

from __future__ import annotations

import subprocess
from xml.etree import ElementTree

import pytest
from jsonschema import Draft202012Validator
from tests.lab.bed import CHECKOUT, GREEN, NOTHING_TO_DO, changes, load
from tests.lab.marks import on_both, on_current

pytestmark = pytest.mark.lab

RULE = "FORWARD -i docker_gwbridge -j DROP"


def reported(bed, task, **more):
    """Run a task with all reports. Returns how it ended, and their files."""
    files = {kind: bed.folder / f"egress.{kind}" for kind in ("json", "junit", "prometheus", "html")}
    return bed.fab(task, *(f"--{kind}={path}" for kind, path in files.items()), **more), files


def failed_tests(files):
    cases = ElementTree.parse(files["junit"]).iter("testcase")
    return [(case.get("classname"), case.get("name")) for case in cases if case.find("failure") is not None]


def states(files):
    proof = load(files["json"])
    Draft202012Validator(load(CHECKOUT / "docs/reference/proof.schema.json")).validate(proof)
    return [(one["from"], one["to"], one["state"]) for one in proof["egress"] if one["state"] != "passed"]


@on_both
def test_a_deployment_is_red_until_egress_works_or_is_accepted(deployed):
    before = deployed.state()
    deployed.undo.append(lambda: deployed.deploy().ok())
    deployed.do("host2", f"iptables -I {RULE}")
    deployed.undo.append(lambda: deployed.do("host2", f"iptables -D {RULE}"))

    ran, files = reported(deployed, "deploy-overlay")
    assert ran.status == 1, ran
    assert GREEN in ran.out
    assert "cause: host2: its anchor container can't reach another host: no answer from " in ran.out
    assert ran.err.count("proof: 6 directed pairs") == 1
    assert states(files) == [("host2", "another host", "failed")]
    assert failed_tests(files) == [("overweave.egress", "host2 -> another host")]
    assert 'overweave_proof_green{network="overweave"} 0\n' in files["prometheus"].read_text()

    # As on a terminal, both streams are one.
    with deployed.start(
        "check",
        *(f"--{kind}={path}" for kind, path in files.items()),
        inventory=deployed.inventory,
        stderr=subprocess.STDOUT,
    ) as process:
        shown, _ = process.communicate()
    assert (process.returncode, shown.splitlines()[-1]) == (1, "NOT healthy: 1 probe failed"), shown
    assert "\nlog: " in shown
    assert failed_tests(files) == [
        ("overweave.check.egress", "host2"),
        ("overweave.check.verdict", "healthy"),
    ]
    assert 'overweave_healthy{network="overweave"} 0\n' in files["prometheus"].read_text()
    assert RULE in files["html"].read_text()

    accept = {"check": {"accept": [{"finding": "egress"}]}}
    inventory = deployed.write("accept.yml", deployed.wanted() | accept)
    ran = deployed.deploy(inventory=inventory).ok()
    assert "egress from the anchors: 2 passed, 1 accepted\n" in ran.out, "the check has recorded no proof"
    assert deployed.deploy(inventory=inventory).out == NOTHING_TO_DO
    assert changes(before, deployed.state()) == []


@pytest.mark.long
@on_current
def test_the_targets_of_the_inventory_are_part_of_it(deployed):
    deployed.undo.append(lambda: deployed.deploy().ok())
    ssh, closed = (f"{deployed.lab.host('host1').address}:{port}" for port in (22, 7))
    inventory = deployed.write("targets.yml", deployed.wanted() | {"check": {"egress": [ssh, closed]}})
    ran, files = reported(deployed, "deploy-overlay", inventory=inventory)
    assert ran.status == 1, ran
    assert states(files) == [(host.name, closed, "failed") for host in deployed.hosts]
    assert f"cause: host1, host2, host3: its anchor container can't reach {closed}: a reset " in ran.out
