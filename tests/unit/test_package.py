"""Tests that the wheel, sdist and git URL that `pipx install` accepts are complete and have all tasks."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import venv
import zipfile
from email.parser import Parser
from pathlib import Path

import pytest
from tests.harness.tiers import skip_for_lack_of

from overweave import __version__
from overweave.cli.shell.screens import FABFILE_HINT

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src/overweave"


def list_package_files():
    """Return the package's file paths as they must appear in an archive."""
    folders = os.walk(PACKAGE, followlinks=True)
    found = (Path(folder, name) for folder, _, names in folders for name in names)
    return {path.relative_to(ROOT / "src").as_posix() for path in found if path.suffix != ".pyc"}


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A git repository with what the Dockerfile copies to build the package. Setuptools leaves
    folders in it, which would disturb other tests in the checkout."""
    folder = tmp_path_factory.mktemp("source")
    build, _, _ = (ROOT / "Dockerfile").read_text().partition("\nFROM python:3.13-slim\n")
    for words in re.findall(r"^COPY (.+) \S+$", build, re.MULTILINE):
        for name in words.split():
            if (ROOT / name).is_dir():
                ignored = shutil.ignore_patterns("__pycache__", "*.egg-info")
                shutil.copytree(ROOT / name, folder / name, symlinks=True, ignore=ignored)
            else:
                (folder / name).parent.mkdir(exist_ok=True)
                shutil.copy(ROOT / name, folder / name)
    who = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    for command in (("init", "--quiet"), ("add", "."), (*who, "commit", "--quiet", "--message", "All")):
        subprocess.run(("git", *command), cwd=folder, check=True)
    return folder


@pytest.fixture(scope="module")
def dist(source, tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    command = (sys.executable, "-m", "build", "--no-isolation", "--outdir", str(folder), str(source))
    # With it, setuptools warns that it compiles nothing.
    usual = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    done = subprocess.run(command, env=usual, capture_output=True, text=True)
    assert done.returncode == 0, done
    # The output also has the name of each module.
    assert not re.search(r"(warning|deprecated)(?!\w*\.py)", done.stdout + done.stderr, re.IGNORECASE), done
    return folder


@pytest.fixture
def install(tmp_path):
    """Install the package into a new environment, beside the other packages of this one, which
    need no download. Returns a function that runs its programs, far from the checkout."""

    def installed(requirement):
        venv_folder = tmp_path / "venv"
        venv.create(venv_folder, with_pip=False)
        (site,) = venv_folder.glob("lib/python3*/site-packages")
        # Its path alone: the links to the checkout that are in there are not followed.
        (site / "others.pth").write_text(sysconfig.get_path("purelib"))
        options = ("--quiet", "--no-deps", "--no-index", "--no-build-isolation", "--no-compile")
        pip = (sys.executable, "-m", "pip", "--python", str(venv_folder / "bin/python"))
        subprocess.run((*pip, "install", *options, requirement), check=True)

        def run(program, *words):
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
            command = (str(venv_folder / "bin" / program), *words)
            done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
            assert (done.returncode, done.stderr) == (0, ""), done
            return done.stdout

        where = "import overweave.core.render as it; print(it.__file__)"
        assert run("python", "-c", where).startswith(str(venv_folder))
        return run

    return installed


@pytest.fixture(scope="module")
def tasks():
    """The task list that the checkout prints."""
    command = (str(Path(sys.executable).with_name("overweave")), "--list", "all")
    listed = subprocess.run(command, cwd="/", capture_output=True, text=True, check=True).stdout
    assert "  deploy-overlay  " in listed
    assert "  runbook.add-host  " in listed
    return listed


def test_sdist_and_wheel_contain_package_files_and_metadata(dist):
    with tarfile.open(dist / f"overweave-{__version__}.tar.gz") as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    assert {f"src/{name}" for name in list_package_files()} <= names
    assert {"LICENSE", "README.md", "pyproject.toml"} <= names
    with zipfile.ZipFile(dist / f"overweave-{__version__}-py3-none-any.whl") as archive:
        wheel_files = {name for name in archive.namelist() if ".dist-info/" not in name}
        metadata = Parser().parsestr(archive.read(f"overweave-{__version__}.dist-info/METADATA").decode())
    assert wheel_files == list_package_files()
    assert "overweave/py.typed" in wheel_files
    assert {Path(name).suffix for name in wheel_files} >= {".sh", ".pl", ".j2", ".js", ".css", ".yml", ".txt"}
    assert metadata["Requires-Python"] == ">=3.11"
    assert metadata["Version"] == __version__
    assert (metadata["License-Expression"], metadata["License-File"]) == ("Apache-2.0", "LICENSE")


def test_installed_wheel_runs_without_checkout(dist, install, tasks):
    (wheel,) = dist.glob("*.whl")
    run = install(str(wheel))
    assert run("overweave", "--version") == f"overweave {__version__}\n"
    assert run("overweave", "--list", "all") == tasks
    assert "\nhosts:" in run("overweave", "inventory-example")
    assert "Example: overweave status -H" in run("overweave", "help", "status")
    assert "Usage: python -m overweave [--core-opts] status" in run(
        "python", "-m", "overweave", "help", "status"
    )


def test_fabfile_with_installed_wheel_lists_all_tasks(dist, install, tasks, tmp_path):
    run = install(str(*dist.glob("*.whl")))
    shutil.copy(ROOT / "fabfile.py", tmp_path)
    fab = ("python", str(Path(sys.executable).with_name("fab")))
    assert run(*fab, "--list", "all") + FABFILE_HINT + "\n" == tasks
    assert "web2" in run(*fab, "show-inventory", "-H", "web1,web2")


def test_install_from_git_url_lists_all_tasks(source, install, tasks):
    assert install(f"git+{source.as_uri()}")("overweave", "--list", "all") == tasks


@pytest.mark.long
@pytest.mark.parametrize("version", ["3.12", "3.13", "3.14"])
def test_wheel_lists_all_tasks_on_newer_python_versions(version, dist, tasks, tmp_path):
    """With all that the package needs, from a package index."""
    uv = Path(sys.executable).with_name("uv")
    environment = os.environ | {"VIRTUAL_ENV": str(tmp_path)}
    found = subprocess.run((ROOT / "scripts/find-python", version), stdout=subprocess.PIPE, text=True)
    if found.returncode:
        skip_for_lack_of(f"Python {version}")
    for words in (
        ("venv", "--clear", "--python", found.stdout.strip(), tmp_path),
        ("pip", "install", *dist.glob("*.whl")),
    ):
        subprocess.run((uv, "--quiet", *words), env=environment, check=True)
    command = (tmp_path / "bin/python", "-W", "error", "-m", "overweave", "--list", "all")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (0, tasks, "")
