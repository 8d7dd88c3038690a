"""The plan names the last deployer only if the checkout may lack that one's work."""

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project
from tests.kernel.project_fleet.clones import clone_project, commit_files, offer_git

pytestmark = pytest.mark.kernel


def commit_page(folder, text):
    commit_files(folder, {"www/index.html": text})


def test_last_deployer_is_named_unless_the_checkout_has_the_deployed_commit(
    project_hosts, tmp_path, monkeypatch
):
    offer_git(tmp_path / "bin", monkeypatch)
    (host := project_hosts[0]).wipe()
    write_project(origin := tmp_path / "shop")

    def clone(name, *options):
        return clone_project(origin, tmp_path / name, *options)

    def deploy(folder, who):
        tool.run_steps([host], tool.plan_words([host], folder, "", who=who).plan.steps)

    def is_told(folder, who):
        (planned,) = tool.plan_words([host], folder, "--any-commit", who=who).projects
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
