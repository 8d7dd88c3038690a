"""What the user is shown of a unit that does not start, with a real systemd and journal."""

from __future__ import annotations

import pytest
from tests.lab.marks import on_both

from overweave.remote.steps.unit_start import START_UNIT

pytestmark = pytest.mark.lab

FOLDER = "/run/systemd/system"
UNITS = {
    "overweave-fails": "ExecStart=/bin/sh -c 'echo first; echo the reason >&2; exit 3'",
    "overweave-needs": "ExecStart=/bin/true\n[Unit]\n"
    "Requires=overweave-fails.service\nAfter=overweave-fails.service",
    "overweave-silent": "ExecStart=/bin/false",
}


@on_both
def test_a_unit_that_fails_shows_its_own_lines_or_those_of_the_unit_that_it_needs(deployed):
    def failure(name):
        result = deployed.lab.host("host1").run(
            ("sh", "-ec", f"{START_UNIT}start_unit start {name}.service 60")
        )
        assert not result.ok
        return result.output.splitlines()

    files = " ".join(f"{FOLDER}/{name}.service" for name in UNITS)
    remove = f"rm {files}; systemctl daemon-reload; systemctl reset-failed 'overweave-*'"
    deployed.undo.append(lambda: deployed.do("host1", remove))
    for name, text in UNITS.items():
        deployed.do("host1", f'printf "[Service]\nType=oneshot\n{text}\n" > {FOLDER}/{name}.service')
    assert failure("overweave-fails") == ["first", "the reason"]
    assert failure("overweave-needs")[-1] == "overweave-fails.service: the reason"
    assert failure("overweave-silent")[0].startswith("Job for overweave-silent.service failed")
