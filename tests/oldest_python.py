"""The Python that tests run the agent on: 3.8 if `scripts/setup --for-tests` has found micromamba."""

import sys
from pathlib import Path

FOLDER = Path(__file__).parents[1] / ".venv/oldest/bin"
PYTHON = str(FOLDER / "python3.8") if FOLDER.exists() else sys.executable
