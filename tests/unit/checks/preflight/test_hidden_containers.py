"""An engine whose storage driver was changed hides its containers."""

import json
import subprocess
from dataclasses import replace

import pytest
from tests.unit.checks.doctor.test_host_traffic import make_facts

from overweave.checks.doctor.engines import check_storage_drivers
from overweave.checks.preflight.hidden_containers import check_hidden_containers
from overweave.core.command import CommandResult
from overweave.remote.facts.docker.hidden_anchors import make_drivers_question
from overweave.remote.facts.live import Live


def test_drivers_are_read_from_the_anchors_alone(tmp_path):
    for name, driver in (("overweave-anchor-a", "overlay2"), ("web", "aufs")):
        (folder := tmp_path / "containers" / name).mkdir(parents=True)
        saved = {"Name": f"/{name}", "Driver": driver, "MountPoints": {"/data": {"Driver": "local"}}}
        (folder / "config.v2.json").write_text(json.dumps(saved, separators=(",", ":")))
    question = make_drivers_question(str(tmp_path))
    printed = subprocess.check_output(question.queries[0].words, text=True)
    assert question.parse([CommandResult(question.queries[0], 0, printed, "")]) == {"overlay2"}


@pytest.mark.parametrize(
    ("former", "present", "setting"),
    [
        ("overlay2", "vfs", '`"storage-driver": "overlay2"` in'),
        ("overlay2", "overlayfs", '"containerd-snapshotter": false'),
        ("overlayfs", "overlay2", '"containerd-snapshotter": true'),
    ],
)
def test_changed_driver_is_an_error_that_refuses_no_deployment(former, present, setting):
    facts = make_facts()
    assert not list(check_hidden_containers(facts))
    host, machine = facts.hosts["host1"], facts.machines["host1"]
    engine = replace(host.engine, storage=present, in_containerd=present == "overlayfs")
    facts = replace(
        facts,
        hosts={"host1": replace(host, engine=engine)},
        machines={"host1": replace(machine, former_drivers=frozenset({former}))},
    )
    (fault,), (ahead,) = check_storage_drivers(Live(facts, {}, None), None), check_hidden_containers(facts)
    assert (fault.finding.severity, ahead.severity, setting in ahead.fix) == ("error", "warning", True)
