"""A file that a checkout only lacks stays, a deleted one goes, and a way back takes back what was brought."""

import copy
import json
import re
import shutil

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.clones import offer_git, run_git
from tests.kernel.test_project_files import FOLDER, Site
from tests.kernel.test_project_runs import run

from overweave.core.errors import OverweaveError, Refused

pytestmark = pytest.mark.kernel
CERTS = {"certs/.gitkeep": "", "certs/tls.key": "secret", "certs/old/tls.key": "older"}
FAILING = {"environment": {"HEALTH": "bad"}}
CHECKED = {"healthcheck": {"test": ["CMD", "true"]}}
MANIFEST = "/srv/overweave/.state/shop.files"


class Repository(Site):
    def commit(self, *removed):
        if removed:
            run_git(self.folder, "rm", "-r", *removed)
        run_git(self.folder, "add", ".")
        run_git(self.folder, "commit", "-m", "change")

    def clone(self):
        other = copy.copy(self)
        other.folder = self.folder.parent / "ci/shop"
        shutil.rmtree(other.folder, ignore_errors=True)
        run_git(self.folder, "clone", ".", str(other.folder))
        return other

    def list_containers(self):
        return {container.id for host in self.hosts for container in host.engine.containers}

    def forget_provenance(self):
        """Give the first host the manifest that an earlier build would have written."""
        file = self.a.engine.locate(MANIFEST)
        file.write_text(json.dumps({path: row[:7] for path, row in json.loads(file.read_text()).items()}))


@pytest.fixture
def site(project_hosts, tmp_path, monkeypatch):
    offer_git(tmp_path / "bin", monkeypatch)
    site = Repository(project_hosts, tmp_path / "shop")
    site.write({".gitignore": "*.key\n*.env\n"})
    run_git(site.folder, "init")
    return site


def deploy(site, files, mount, command="up", **more):
    site.write(files, web={"volumes": [mount], **more})
    site.commit()
    return site.type(command)


def list_notes(ran):
    return [note for note in ran.planned.projects[0].notes if "--delete-files" in note]


@pytest.mark.parametrize("mount", ["./certs:/certs:ro", "./certs:/certs"])
def test_ignored_files_outlast_the_releases_and_rollbacks_of_a_clone(site, mount):
    deploy(site, CERTS, mount, "up --place web=a,b --no-members web")
    before, clone = site.read(site.a, "certs"), site.clone()
    idle = clone.type("up")
    (note,) = list_notes(idle)
    assert (bool(idle.plan), "certs/tls.key" in note, "a, b" in note) == (False, True, True)
    for version in "12":
        deploy(clone, {"certs/list": version}, mount)
    assert clone.type("rollback").is_healthy
    assert site.read(site.a, "certs") == site.read(site.b, "certs") == before | {"list": "1"}
    clone.type("up --delete-files certs/tls.key")
    assert site.read(site.b, "certs").keys() == {".gitkeep", "list", "old/tls.key"}


@pytest.mark.parametrize("command", ["up --place web=b", "up --place web=a,b", "drain a --to b"])
@pytest.mark.parametrize("tracked", [{"certs/.gitkeep": ""}, {}], ids=["some", "all"])
def test_lacking_files_follow_their_service(site, command, tracked):
    site.write({"certs/tls.key": "secret"})
    (site.folder / "certs/tls.key").chmod(0o600)
    deploy(site, tracked, "./certs:/certs:ro")
    clone = site.clone()
    deploy(clone, {}, "./certs:/certs:ro", environment={"VERSION": "2"})
    assert clone.type(command).is_healthy
    assert site.read(site.b, "certs")["tls.key"] == "secret"
    assert site.b.engine.locate(f"{FOLDER}/certs/tls.key").stat().st_mode & 0o777 == 0o600
    assert not clone.type("up").plan
    if tracked:
        (site.folder / "certs/tls.key").unlink()
        run_git(site.folder, "pull", str(clone.folder))
        site.type("up")
        assert site.read(site.b, "certs") == {".gitkeep": ""}


def test_service_does_not_move_without_a_lacking_file(site):
    deploy(site, CERTS, "./certs:/certs:ro")
    site.a.do("rm /srv/overweave/.state/shop.releases/files/*")
    with pytest.raises(Refused, match=r"certs/tls\.key"):
        site.clone().type("up --place web=b")


def test_clone_does_not_replace_a_lost_host_without_knowing_its_files(site):
    site.write(CERTS, web={"volumes": ["./certs:/certs:ro"]}, db={})
    site.commit()
    site.type("up --place web=a --place db=b")

    def plan_move(checkout, options=""):
        return tool.plan_words([site.b, site.c], checkout.folder, f"--place web=b {options}", away=["a"]).plan

    with pytest.raises(Refused, match=r"web has run with other files in \./certs"):
        plan_move(clone := site.clone())
    assert plan_move(site)
    assert plan_move(clone, "--drop-settings")


def test_one_off_container_of_a_clone_sees_the_lacking_files_beside_its_new_ones(site):
    deploy(site, CERTS, "./certs:/certs:ro")
    (clone := site.clone()).write({"certs/list": "new"})
    seen = run(clone, "web", from_files=True)[2]
    assert (seen["/certs/list"], seen["/certs/old/tls.key"]) == ("new", "older")


def test_lacking_file_of_a_writable_mount_moves_as_data(site):
    deploy(site, CERTS, "./certs:/certs")
    with pytest.raises(Refused):
        site.clone().type("up --place web=b")
    site.clone().type("up --place web=b --move-data web")
    assert site.read(site.b, "certs")["tls.key"] == "secret"


@pytest.mark.parametrize("mount", ["./www:/www:ro", "./www:/www"])
@pytest.mark.parametrize("is_cloned", [False, True])
@pytest.mark.parametrize("others", [{"www/page": "1"}, {}], ids=["one", "last"])
def test_file_that_a_commit_removes_goes_and_returns_with_its_release(site, mount, is_cloned, others):
    deploy(site, {"www/tools/debug.php": "open", **others}, mount)
    whole, containers = site.read(site.a, "www"), site.list_containers()
    site.commit("www/tools/debug.php")
    deployer = site.clone() if is_cloned else site
    for _ in range(2):
        assert deployer.type("up").is_healthy
        assert not site.a.engine.locate(f"{FOLDER}/www/tools").exists()
        assert containers.isdisjoint(site.list_containers())
        assert not deployer.type("up").plan
        assert deployer.type("rollback").is_healthy
        assert site.read(site.a, "www") == whole


def test_deleted_file_leaves_no_data_that_would_tie_its_service_to_the_host(site):
    deploy(site, {"www/page": "1", "www/debug.php": "open"}, "./www:/www")
    site.commit("www/debug.php")
    site.type("up")
    assert site.type("up --place web=b").is_healthy
    assert site.read(site.b, "www") == {"page": "1"}


def test_writable_mount_keeps_what_may_be_data(site):
    shutil.rmtree(site.folder / ".git")
    files = dict.fromkeys(("www/conf", "www/edited", "www/uploads/note", "www/app.db"), "text")
    files["www/photo"] = "\0"
    site.write(files, web={"volumes": ["./www:/www"]})
    site.type("up")
    site.a.do(f"echo own > {FOLDER}/www/edited")
    for name in files:
        (site.folder / name).unlink()
    site.type("up")
    assert site.read(site.a, "www").keys() == {"edited", "uploads/note", "app.db", "photo"}


def test_files_of_an_earlier_build_are_those_of_its_deployer(site):
    deploy(site, CERTS, "./certs:/certs:ro")
    site.forget_provenance()
    clone = site.clone()
    for version in "12":
        deploy(clone, {}, "./certs:/certs:ro", environment={"VERSION": version})
    assert site.read(site.a, "certs")["tls.key"] == "secret"
    (site.folder / "certs/tls.key").unlink()
    run_git(site.folder, "pull", str(clone.folder))
    site.type("up")
    assert "tls.key" not in site.read(site.a, "certs")


def test_what_an_earlier_build_has_left_in_a_writable_mount_restarts_nothing(site):
    deploy(site, CERTS, "./certs:/certs")
    site.forget_provenance()
    (site.folder / "certs/tls.key").unlink()
    assert not site.type("up").plan


@pytest.mark.parametrize("mount", ["./www:/www:ro", "./env:/env:ro", "./env:/env"])
def test_clone_without_an_optional_env_file_is_refused(site, mount):
    files = {"www/page": "1", "env/.gitkeep": "", "env/web.env": "LOGIN=yes\n"}
    deploy(site, files, mount, env_file=[{"path": "env/web.env", "required": False}])
    clone = site.clone()
    with pytest.raises(Refused, match=r"env/web\.env of web"):
        clone.type("up")
    clone.type("up --drop-settings")
    assert ("web.env" in site.read(site.a, "env"), bool(clone.type("up").plan)) == (False, False)
    site.type("up")
    (site.folder / "env/web.env").unlink()
    site.type("up")
    assert "web.env" not in site.read(site.a, "env")


@pytest.mark.parametrize("before", [{"conf/a": "1"}, {}], ids=["further", "first"])
def test_rollback_takes_back_a_new_file_of_a_writable_mount(site, before):
    deploy(site, before, "./conf:/conf")
    deploy(site, {"conf/maintenance": "on"}, "./conf:/conf")
    site.a.do(f"echo own > {FOLDER}/conf/counter")
    containers = site.list_containers()
    assert site.type("rollback").is_healthy
    assert site.read(site.a, "conf").keys() - {"a"} == {"counter"}
    assert containers.isdisjoint(site.list_containers())
    site.type("rollback --to 2")
    assert site.read(site.a, "conf")["maintenance"] == "on"


def test_rollback_fails_while_a_new_file_stays_because_it_was_changed(site):
    deploy(site, {"conf/a": "1"}, "./conf:/conf")
    deploy(site, {"conf/b": "2"}, "./conf:/conf")
    site.a.do(f"echo own > {FOLDER}/conf/b")
    held = site.type("rollback")
    assert (held.is_healthy, site.read(site.a, "conf")["b"]) == (False, "own\n")
    assert site.follow_remedy(held).is_healthy
    assert site.read(site.a, "conf") == {"a": "1"}


def test_rollback_leaves_a_file_that_has_replaced_one_of_the_host(site):
    deploy(site, {"conf/a": "1"}, "./conf:/conf")
    site.a.do(f"echo own > {FOLDER}/conf/b")
    deploy(site, {"conf/b": "2"}, "./conf:/conf", "up --replace-files conf/b")
    site.type("rollback")
    assert site.read(site.a, "conf") == {"a": "1", "b": "2"}


def test_undo_takes_back_a_new_file_and_returns_a_deleted_one(site):
    deploy(site, {"conf/a": "1", "conf/b": "1"}, "./conf:/conf", **CHECKED)
    site.commit("conf/b")
    with pytest.raises(OverweaveError) as failed:
        deploy(site, {"conf/c": "2"}, "./conf:/conf", **CHECKED, **FAILING)
    assert "shop is back at release 1" in failed.value.also
    assert site.read(site.a, "conf") == {"a": "1", "b": "1"}


def test_undo_names_a_new_file_that_it_has_left(site):
    deploy(site, {"conf/a": "1"}, "./conf:/conf", **CHECKED)
    site.a.engine.on_start = lambda _: site.a.engine.locate(f"{FOLDER}/conf/b").write_text("own")
    may_return = {"update_config": {"failure_action": "rollback"}}
    with pytest.raises(OverweaveError) as failed:
        deploy(site, {"conf/b": "2"}, "./conf:/conf", **CHECKED, **FAILING, deploy=may_return)
    said = "\n".join(failed.value.also)
    assert "back at" not in said
    site.a.engine.on_start = lambda _: None
    assert site.type(re.search("`overweave (.*?)`", said)[1]).is_healthy
    assert site.read(site.a, "conf") == {"a": "1"}
