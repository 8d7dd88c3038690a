"""A pytest plugin that selects tests by the areas of tests/areas.toml. As a program, it lists the areas."""

import argparse
import textwrap
import tomllib
from pathlib import Path

TESTS = Path(__file__).parents[1]
AREAS = tomllib.loads((TESTS / "areas.toml").read_text())
FOLDERS = (TESTS / "lab", TESTS / "contract")


def pytest_addoption(parser):
    parser.addoption("--area", type=list_files, metavar="A,B", help="run only the tests of these areas")


def list_files(areas):
    """Return the test files of some areas, whose names are separated by commas."""
    names = []
    for area in areas.split(","):
        if area not in AREAS:
            raise argparse.ArgumentTypeError(f"{area!r} is no area: take one of {', '.join(AREAS)}")
        names += AREAS[area]["files"].split()
    return {path for name in names for folder in FOLDERS for path in folder.glob(f"test_{name}.py")}


def pytest_ignore_collect(collection_path, config):
    files = config.getoption("area")
    return True if files and collection_path.is_file() and collection_path not in files else None


def print_areas():
    for name, area in AREAS.items():
        print(f"{name:10} {area['about']}")
        for label, key in (("source:", "source"), ("tests:", "files")):
            text = " ".join(area[key].split())
            print(textwrap.fill(text, 80, initial_indent=f"{'':11}{label:8}", subsequent_indent=" " * 19))


if __name__ == "__main__":
    print_areas()
