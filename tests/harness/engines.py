"""OVERWEAVE_TEST_ENGINE names a folder with Docker's programs, which lab tests boot in place of Docker 28."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from overweave.lab.profiles import PROFILE_ENGINE
from overweave.lab.recipe import FOLDER_ENGINE

_GIVEN = os.environ.get("OVERWEAVE_TEST_ENGINE")
# Absolute, because tests change their working folder.
ENGINE_FOLDER = Path(_GIVEN).expanduser().absolute() if _GIVEN else None


def choose_engines(engines: Sequence[str], like: Sequence[str] = ()) -> list[str]:
    """Return the engines to boot for a test that asks for these engines and profiles."""
    wanted = engines or ([PROFILE_ENGINE] if like else [])
    return [str(ENGINE_FOLDER) if ENGINE_FOLDER and name == FOLDER_ENGINE else name for name in wanted]


def find_engine_program(name: str) -> Path | None:
    """Return the folder's program of this name, if there is a folder and it has one."""
    return ENGINE_FOLDER / name if ENGINE_FOLDER and (ENGINE_FOLDER / name).is_file() else None


def read_current_version() -> str:
    """Return how the version starts on the hosts that a test boots as Docker 28: ``28.``, or the folder's."""
    if not ENGINE_FOLDER:
        return f"{FOLDER_ENGINE}."
    said = subprocess.run(
        (ENGINE_FOLDER / "dockerd", "--version"), capture_output=True, text=True, check=True
    )
    return said.stdout.split()[2].partition(".")[0] + "."
