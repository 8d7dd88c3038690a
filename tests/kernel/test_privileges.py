"""Without root, or in a container without privileges, the lab and the demo name that cause."""

import os
import subprocess
import sys

import pytest
from tests.lab.bed import CHECKOUT

from overweave.core.errors import LabUnavailable
from overweave.lab import Lab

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


def test_lab_asks_for_root_if_only_root_can_read_its_cached_images(tmp_path, monkeypatch):
    tmp_path.chmod(0o700)
    monkeypatch.setenv("OVERWEAVE_LAB_CACHE", str(tmp_path))
    os.seteuid(65534)
    try:
        with pytest.raises(LabUnavailable, match="run the command as root"):
            Lab.up("tnoroot")
    finally:
        os.seteuid(0)
