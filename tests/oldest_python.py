"""The Python that tests run the agent on: 3.8 if `scripts/test` has found micromamba."""

import shutil
import subprocess
import sys
from pathlib import Path

FOLDER = Path(__file__).parents[1] / ".venv/oldest/bin"
PYTHON = str(FOLDER / "python3.8") if FOLDER.exists() else sys.executable


def install():
    if not FOLDER.exists() and shutil.which("micromamba"):
        options = ("--quiet", "--yes", "--prefix", FOLDER.parent, "--channel", "conda-forge")
        subprocess.run(("micromamba", "create", *options, "python=3.8"), check=True)
