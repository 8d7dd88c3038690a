"""A folder with Docker's programs as the engine of lab hosts."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from overweave.core.errors import LabUnavailable, UsageError
from overweave.lab import Lab
from overweave.lab.engine_folders import ensure_copies, ensure_copy, make_layer, parse_engine
from overweave.lab.lab import grow_spec
from overweave.lab.layers import compute_layer_key
from overweave.lab.profiles import check_engines
from overweave.lab.spec import LabSpec


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    for name in ("state", "cache", "docker"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("OVERWEAVE_LAB_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("OVERWEAVE_LAB_CACHE", str(tmp_path / "cache"))
    for name in ("dockerd", "docker-buildx", "README"):
        (tmp_path / "docker" / name).write_text(name)
    return tmp_path / "docker"


def make_spec(*engines):
    return LabSpec("t9", engines, "10.97.0.0/24", 3, (), (), programs=ensure_copies(engines))


@pytest.mark.parametrize("text", ["docker", "./docker/", "~/docker"])
def test_folder_is_saved_by_its_absolute_path(folder, monkeypatch, text):
    monkeypatch.chdir(folder.parent)
    monkeypatch.setenv("HOME", str(folder.parent))
    assert parse_engine(text) == str(folder)


def test_name_of_an_engine_wins_over_a_folder_of_that_name(folder, monkeypatch):
    monkeypatch.chdir(folder.parent)
    folder.rename("28")
    assert (parse_engine("28"), parse_engine("./28")) == ("28", str(folder.with_name("28")))


@pytest.mark.parametrize(
    ("path", "reason", "hint"),
    [
        ("none", "it does not exist", "name the folder that has dockerd; unpack"),
        ("docker/dockerd", "it is not a folder", "name the folder that has dockerd; unpack"),
        ("cache", "it has no dockerd", "name the folder that has dockerd, or put one there"),
        ("", "it has no dockerd", "name {folder}"),
        ("docker", "its runc is neither a file nor a link to one", "put the program there, or remove runc"),
    ],
)
def test_unfit_folder_is_refused(folder, path, reason, hint):
    (folder / "runc").symlink_to("gone")
    with pytest.raises(UsageError) as caught:
        Lab.up("t9", engines=["28", str(folder.parent / path)])
    assert caught.value.message == f"{folder.parent / path} can't be the engine of lab hosts: {reason}"
    assert caught.value.hint.startswith(hint.format(folder=folder))


def test_unknown_version_is_refused_with_the_way_to_get_it():
    with pytest.raises(UsageError, match=r"no engine '29'.*\n.*28, or name a folder with dockerd"):
        parse_engine("29")


def test_copy_and_layer_depend_on_the_content_of_the_programs_alone(folder):
    copy = ensure_copy(folder)
    assert {path.name: os.access(path, os.X_OK) for path in copy.iterdir()} == {
        "dockerd": True,
        "docker-buildx": True,
    }
    moved = folder.rename(folder.with_name("moved"))
    (moved / "README").unlink()
    assert ensure_copy(moved) == copy
    (moved / "dockerd").write_text("newer")
    copies = (copy, ensure_copy(moved))
    assert len({compute_layer_key(make_layer(one, fresh=False), "image") for one in copies}) == 2


def test_only_the_hosts_of_a_folder_get_its_programs(folder):
    spec = make_spec(str(folder), "26")
    spec.save()
    assert json.loads((spec.folder / "lab.json").read_text())["version"] == 5
    first = ("28", str(folder), ensure_copy(folder))
    hosts = Lab.load("t9").hosts
    assert [(h.engine, h.given_engine, h.programs) for h in hosts] == [first, ("26", "26", None), first]
    assert make_spec("28", "26").programs == ()


def test_folder_goes_with_every_profile(folder):
    check_engines(["ubuntu+fresh", "rhel"], [str(folder)])


def test_lab_grows_with_its_own_programs_after_the_folder_has_changed(folder):
    spec = make_spec(str(folder))
    assert grow_spec(spec, 4, spec.engines, None, None).count == 4
    (folder / "dockerd").write_text("newer")
    with pytest.raises(UsageError, match="have changed since lab 't9' was made"):
        grow_spec(spec, 4, spec.engines, None, None)
    shutil.rmtree(folder)
    assert grow_spec(spec, 4, (), None, None).programs == spec.programs
    shutil.rmtree(spec.programs[0])
    with pytest.raises(LabUnavailable, match="is gone, and the lab needs it"):
        grow_spec(spec, 4, (), None, None)


@pytest.mark.parametrize(("variable", "current"), [("", "28"), ("/opt/docker", "/opt/docker")])
def test_variable_replaces_only_docker_28_in_the_tests(variable, current):
    code = (
        "from tests.harness.engines import choose_engines as choose;"
        "print([choose(['26', '28']), choose([], ['rhel']), choose([])])"
    )
    ran = subprocess.run(
        [sys.executable, "-c", code],
        env=os.environ | {"OVERWEAVE_TEST_ENGINE": variable},
        cwd=Path(__file__).parents[3],
        capture_output=True,
        text=True,
        check=True,
    )
    assert ran.stdout.strip() == str([["26", current], [current], []])
