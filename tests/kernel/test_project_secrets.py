"""A secret reaches only the hosts whose services use it, and Compose reads none that a container has made."""

import json
import shlex
import sys
from dataclasses import replace

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_files import FOLDER, Site

from overweave.core.compose import ComposeSource

pytestmark = pytest.mark.kernel
REDIS = {"command": ["redis-server", "--requirepass", "${PW:?}"]}

READ_AS_COMPOSE = """\
import subprocess, sys
from overweave.agent.project.base.host_project import HostProject
with HostProject("shop").prepare_compose(("cat", sys.argv[1])) as words:
    subprocess.run(words, check=True)
"""


@pytest.fixture
def site(project_hosts, tmp_path):
    return Site(project_hosts, tmp_path / "shop")


def list_holders(site, secret):
    """Return the hosts that have a secret outside their kept releases."""
    return [
        host.name
        for host in site.hosts
        if any(
            secret in text
            for path, text in host.read_files("/srv/overweave").items()
            if ".releases/" not in path
        )
    ]


def list_ids(site):
    return {container.service: container.id for host in site.hosts for container in host.engine.containers}


def test_password_in_a_command_follows_its_service_and_returns_with_a_rollback(site):
    site.write({".env": "PW=sesame-1\n"}, db=REDIS, web={})
    site.type("up --place db=b --place web=a")
    assert list_holders(site, "sesame-1") == ["b"]
    web = list_ids(site)["web"]
    site.type("up --place db=c")
    assert list_holders(site, "sesame-1") == ["c"]
    site.write({".env": "PW=sesame-2\n"})
    assert site.type("up db").planned.projects[0].variables == ["PW"]
    (site.folder / ".env").unlink()
    site.type("drain c --to b")
    assert list_holders(site, "sesame-2") == ["b"]
    site.type("rollback --former-secrets")
    assert (list_holders(site, "sesame-1"), list_holders(site, "sesame-2")) == (["b"], [])
    assert list_ids(site)["web"] == web


@pytest.mark.parametrize("mount", ["./conf:/conf", "./conf/key:/key", ".:/app", "./conf:/conf:ro"])
def test_mounted_secret_leaves_with_its_service_and_comes_back_with_it(site, mount):
    site.write({"conf/key": "sesame"}, db={"volumes": [mount]}, web={})
    site.type("up")
    for command, holder in (("up --place db=b", "b"), ("drain b --to c", "c"), ("up --place db=a", "a")):
        site.type(command)
        assert list_holders(site, "sesame") == [holder]
    assert not site.type("up").plan


def test_file_that_the_user_no_longer_has_stays_in_the_copy_that_a_move_leaves(site):
    site.write({"www/page": "page", "www/upload": "photo"}, web={"volumes": ["./www:/www"]})
    site.type("up")
    (site.folder / "www/upload").unlink()
    site.type("up --place web=b --move-data")
    site.type("up")
    assert list_holders(site, "photo") == ["a", "b"]


def type_for_staging(site, command, *, lists_production=True):
    staging = ComposeSource(site.folder, project="shop", env_files=(site.folder / "staging.env",))
    production = ComposeSource(site.folder, project="live", env_files=(site.folder / "live.env",))
    session = tool.open_session(site.hosts)
    session.wanted = replace(session.wanted, compose=(staging, production)[: 1 + lists_production])
    return tool.run_command(session, staging, shlex.split(command))


def write_stages(site, mount):
    files = {f"{stage}.env": f"STAGE={stage}\nPW=of-{stage}\n" for stage in ("live", "staging")}
    files |= {f"keys/{stage}": f"KEY=of-{stage}\n" for stage in ("live", "staging")}
    site.write(files, web={"volumes": [mount], "env_file": "keys/${STAGE}"}, db={})


@pytest.mark.parametrize("mount", [".:/app", ".:/app:ro"])
def test_env_files_of_another_entry_are_not_shipped(site, mount):
    write_stages(site, mount)
    type_for_staging(site, "up")
    assert (list_holders(site, "of-live"), list_holders(site, "KEY=of-staging")) == ([], ["a"])
    assert not type_for_staging(site, "up").plan


@pytest.mark.parametrize("mount", [".:/app", ".:/app:ro"])
def test_env_files_that_were_shipped_before_go_for_good_and_nothing_restarts(site, mount):
    write_stages(site, mount)
    type_for_staging(site, "up --place db=b", lists_production=False)
    assert list_holders(site, "of-live") == ["a"]
    running = list_ids(site)
    type_for_staging(site, "up")
    assert (list_holders(site, "of-live"), list_ids(site)) == ([], running)
    assert not type_for_staging(site, "up").plan
    type_for_staging(site, "drain b --to c")
    assert (list_holders(site, "of-live"), list_ids(site)["web"]) == ([], running["web"])


def read_as_compose(host, name):
    """Return a file of the project as the host's Compose would see it. The fake one looks from outside."""
    return host.run((sys.executable, "-c", READ_AS_COMPOSE, f"{FOLDER}/{name}")).stdout


@pytest.mark.parametrize(
    ("written", "made"),
    [("local.env", "local.env"), ("more/local.env", "more/local.env"), (".env", ".env.original")],
)
def test_optional_env_file_that_a_container_has_made_is_not_read(site, written, made):
    site.write({}, web={"volumes": [".:/app"]}, db={"env_file": [{"path": written, "required": False}]})
    site.type("up")
    site.a.do(f"cd {FOLDER}; mkdir -p more; echo PLANTED=1 > {made}")
    assert read_as_compose(site.a, made) == ""

    # As earlier versions have left the record.
    record = site.a.engine.locate("/srv/overweave/.state/shop.json")
    fields = json.loads(record.read_text())
    fields["exposed"].remove(f"{FOLDER}/{made}")
    record.write_text(json.dumps(fields))
    assert read_as_compose(site.a, made) == "PLANTED=1\n"
    running = list_ids(site)
    site.type("up")
    assert (read_as_compose(site.a, made), list_ids(site)) == ("", running)
    assert site.a.read_files(FOLDER)[f"{FOLDER}/{made}"] == "PLANTED=1\n"
    assert not site.type("up").plan


def test_optional_env_file_that_was_deleted_is_not_read_when_a_container_makes_it_again(site):
    optional = {"path": "local.env", "required": False}
    site.write({"local.env": "PW=1\n"}, web={"volumes": [".:/app"], "env_file": [optional]})
    site.type("up")
    (site.folder / "local.env").unlink()
    site.type("up")
    assert not site.type("up").plan
    site.a.do(f"echo PLANTED=1 >> {FOLDER}/local.env")
    assert read_as_compose(site.a, "local.env") == ""
