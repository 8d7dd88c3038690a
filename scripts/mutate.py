"""Applies each fault of tests/harness/mutations.toml to a copy of the source, and requires a failed test.

Run it as root, with .venv/bin/python, when the tests are green. An argument selects faults by their name.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]


def find_failed_test(source: Path, mutation: Mapping[str, str]) -> str:
    """Return the first test that fails with the mutation; "" for none."""
    path = source / "overweave" / mutation["file"]
    original = path.read_text()
    path.write_text(original.replace(mutation["old"], mutation["new"]))
    command = (sys.executable, "-B", "-m", "pytest", "-x", "--tb=no", *mutation["tests"].split())
    environment = os.environ | {"PYTHONPATH": str(source)}
    ran = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    path.write_text(original)
    failed = re.search(r"(?m)^FAILED ([^\s\[]+)", ran.stdout)
    return failed[1] if failed else ""


def main(selection: str = "") -> int:
    mutations = tomllib.loads((ROOT / "tests/harness/mutations.toml").read_text())
    names = [name for name in mutations if selection in name]
    caught = 0
    with tempfile.TemporaryDirectory() as folder:
        source = shutil.copytree(ROOT / "src", Path(folder, "src"))
        for name in names:
            failed = find_failed_test(source, mutations[name])
            print(f"{name}\n    {failed or 'SURVIVED'}", flush=True)
            caught += bool(failed)
    print(f"{caught} of {len(names)} mutations were caught")
    return 0 if names and caught == len(names) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
