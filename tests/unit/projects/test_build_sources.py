"""An image's sources are the same in each checkout of a commit, and differ if the user has changed a mode."""

import subprocess
import sys

import pytest
from tests.lab.test_released import extract_release
from tests.unit.projects.checkouts import LAPTOP, MAC, RUNNERS, check_out
from tests.unit.projects.test_up_reading import make_state, plan_images

from overweave.core.compose import ComposeSource
from overweave.projects.change.former_builds import restore_former_builds, translate_records
from overweave.projects.reading.read import Reading, read_bundle

FILES = {
    "compose.yaml": "name: myshop\nservices: {api: {build: .}}",
    "Dockerfile": "FROM scratch\nCOPY . /app\n",
    "src/page": "text",
    "src/run.sh": "true",
}
FORMER_DIGEST = """\
import pathlib, sys
from overweave.core.compose import ComposeSource
from overweave.projects.read import read_bundle
print(read_bundle(ComposeSource(pathlib.Path(sys.argv[1])), ["a"]).builds["myshop-api"].digest, end="")
"""


def read_project(folder, builds=None):
    return read_bundle(ComposeSource(folder), ["a"], Reading(builds))


def read_build(folder):
    return read_project(folder).builds["myshop-api"]


def list_modes(build):
    return {path: file.mode for path, file in build.files.items()}


def test_all_checkouts_give_the_builder_the_same_files(tmp_path):
    first, *others = (
        read_build(check_out(tmp_path, m, FILES, [".", "src"])) for m in (MAC, LAPTOP, *RUNNERS)
    )
    assert list_modes(first) == dict.fromkeys(FILES, 0o644) | dict.fromkeys((".", "src", "src/run.sh"), 0o755)
    assert [(b.digest, list_modes(b)) for b in others] == [(first.digest, list_modes(first))] * 3


@pytest.mark.parametrize(("path", "mode"), [("src/page", 0o600), ("src", 0o700), ("src", 0o777)])
def test_mode_that_the_user_has_set_is_a_change_and_the_same_on_each_machine(tmp_path, path, mode):
    folders = [check_out(tmp_path, machine, FILES) for machine in (MAC, LAPTOP)]
    plain = read_build(folders[0]).digest
    for folder in folders:
        (folder / path).chmod(mode)
    first, second = map(read_build, folders)
    assert (first.digest == second.digest != plain, first.files[path].mode) == (True, mode)


def test_project_that_is_opened_to_everybody_stays_so(tmp_path):
    subprocess.run(("chmod", "-R", "777", folder := check_out(tmp_path, MAC, FILES)), check=True)
    assert {*list_modes(read_build(folder)).values()} == {0o777}


def test_commit_stands_for_the_data_of_git(tmp_path):
    def run_git(*words):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
        subprocess.run(("git", *identity, *words), cwd=origin, check=True, capture_output=True)

    for name, text in FILES.items():
        ((origin := tmp_path / "origin") / name).parent.mkdir(parents=True, exist_ok=True)
        (origin / name).write_text(text)
    for words in (["init"], ["add", "."], ["commit", "-m1"], ["clone", ".", "../clone"]):
        run_git(*words)
    cloned = read_build(tmp_path / "clone")
    assert (cloned.digest, ".git/HEAD" in cloned.files) == (read_build(origin).digest, True)
    run_git("commit", "--allow-empty", "-m2")
    assert cloned.digest != read_build(origin).digest


def test_dockerfile_may_be_in_lower_case(tmp_path):
    files = {"compose.yaml": FILES["compose.yaml"], "dockerfile": "FROM base\n", ".dockerignore": "*"}
    build = read_build(check_out(tmp_path, MAC, files))
    assert (build.error, build.bases, "dockerfile" in build.files) == (None, ("base",), True)


def test_image_of_an_earlier_version_is_not_built_again_until_a_mode_changes(tmp_path):
    (old := tmp_path / "old").mkdir()
    (folder := check_out(tmp_path, LAPTOP, FILES, ["src"])).joinpath("src/page").chmod(0o600)
    environment = extract_release("3113de0b", old)["environment"]
    digest = subprocess.check_output(
        (sys.executable, "-c", FORMER_DIGEST, folder), env=environment, text=True
    )
    found = {"a": make_state({"myshop-api": 1})}
    found["a"].record["built"]["myshop-api"] = [digest, "id1"]

    bundle = restore_former_builds(read_project(folder), found, pull=False)
    assert plan_images(bundle, translated := translate_records(bundle, found)) == []
    # A builder that runs anyway gets the files that are in its cache.
    for builds, pull in ((True, False), (None, True)):
        bundle = restore_former_builds(read_project(folder, builds), found, pull=pull)
        assert plan_images(bundle, translate_records(bundle, found), pull=pull)
        assert list_modes(bundle.builds["myshop-api"])["src/page~"] == 0o664

    (folder / "src/page").chmod(0o644)
    assert plan_images(read_project(folder), translated)
