"""The plan names the last deployer only if the checkout may lack that one's work."""

import shutil
import subprocess

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project

pytestmark = pytest.mark.kernel
GIT = shutil.which("git")


@pytest.fixture(autouse=True)
def offer_git(project_hosts, tmp_path, monkeypatch):
    """The hosts' fixture has emptied PATH."""
    (programs := tmp_path / "bin").mkdir()
    (programs / "git").symlink_to(GIT)
    monkeypatch.setenv("PATH", str(programs))


def run_git(folder, *words):
    identity = ("-c", "user.name=test", "-c", "user.email=test@example.org")
    subprocess.run(("git", *identity, "-C", folder, *words), check=True, capture_output=True)


def commit_page(folder, text):
    (folder / "www/index.html").write_text(text)
    run_git(folder, "add", ".")
    run_git(folder, "commit", "-m", text)


def test_last_deployer_is_named_unless_the_checkout_has_the_deployed_commit(project_hosts, tmp_path):
    (host := project_hosts[0]).wipe()
    write_project(origin := tmp_path / "shop")
    run_git(origin, "init")

    def clone(name, *options):
        shutil.rmtree(tmp_path / name, ignore_errors=True)
        run_git(tmp_path, "clone", *options, f"file://{origin}", f"{name}/shop")
        return tmp_path / name / "shop"

    def deploy(folder, who):
        tool.run_steps([host], tool.plan_words([host], folder, "", who=who).plan.steps)

    def is_told(folder, who):
        (planned,) = tool.plan_words([host], folder, "", who=who).projects
        return any("was last deployed" in note for note in planned.notes)

    commit_page(origin, "1")
    stale = clone("stale")
    commit_page(origin, "2")
    deploy(clone("ci", "--depth=1"), "runner@one")
    assert (is_told(origin, "ops@laptop"), is_told(stale, "ops@laptop")) == (False, True)

    commit_page(origin, "3")
    assert not is_told(clone("other", "--depth=1"), "ops@laptop")
    commit_page(origin, "4")
    assert not is_told(origin, "ops@laptop")
    assert is_told(clone("other", "--depth=1"), "ops@laptop")
    assert not is_told(clone("ci", "--depth=1"), "runner@two")

    (origin / "www/index.html").write_text("not committed")
    deploy(origin, "ops@laptop")
    assert is_told(clone("ci"), "runner@three")
