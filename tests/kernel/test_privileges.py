"""In a container without privileges, the lab and the demo name that cause."""

import subprocess
import sys

import pytest
from tests.lab.bed import CHECKOUT

pytestmark = pytest.mark.kernel
CHECK = (
    sys.executable,
    "-c",
    "from overweave.lab import requirements; requirements.check_lab_requirements(building=True)",
)


@pytest.mark.parametrize("capability", ["sys_admin", "net_admin"])
@pytest.mark.parametrize("command", [CHECK, (CHECKOUT / "scripts/demo",)], ids=["lab", "demo"])
def test_missing_capability_is_named_with_its_remedy(command, capability):
    without = ("setpriv", f"--bounding-set=-{capability}", f"--inh-caps=-{capability}")
    ran = subprocess.run((*without, *command), capture_output=True, text=True)
    assert (ran.returncode != 0, ran.stdout) == (True, "")
    assert f"CAP_{capability.upper()}" in ran.stderr
    assert "--privileged" in ran.stderr
