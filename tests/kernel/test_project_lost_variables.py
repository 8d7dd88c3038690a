"""A checkout that lacks the variables of the running services does not start them without."""

import json

import pytest
from tests.kernel.project_fleet import tool

from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused

pytestmark = pytest.mark.kernel
PLAIN = {"environment": {"PW": "${PW}"}}
IN_COMMAND = {"command": ["serve", "--password", "${PW}"]}
DEFAULT = {"environment": {"PW": "${PW:-changeme}"}}
OTHER_NAME = {"environment": {"PASSWORD": "${PW:-changeme}"}}
PASSED = {"environment": ["PW"]}
SECRET = {".env": "PW=sesame-42\n"}


class Clones:
    """One host, and the folders of those who deploy to it."""

    def __init__(self, host, top):
        host.wipe()
        self.host, self.top = host, top

    def up(self, who, service, files, *options):
        """Deploy from a user's folder, with only these files. Return the services with new containers."""
        (folder := self.top / who.partition("@")[0] / "shop").mkdir(parents=True, exist_ok=True)
        for path in folder.iterdir():
            path.unlink()
        services = {"app": {"image": "web", **service}, "web": {"image": "web"}}
        for name, text in {"compose.yaml": json.dumps({"services": services}), **files}.items():
            (folder / name).write_text(text)
        before = self.list_ids()
        tool.run_command(tool.open_session([self.host]), ComposeSource(folder), ["up", *options], who=who)
        return {c.service for c in self.host.engine.containers if c.id not in before}

    def list_ids(self):
        return {container.id for container in self.host.engine.containers}


@pytest.fixture
def clones(project_hosts, tmp_path):
    return Clones(project_hosts[0], tmp_path)


@pytest.mark.parametrize(
    ("service", "files", "who"),
    [
        (PLAIN, SECRET, "ops@laptop"),
        (PLAIN, SECRET, "dev@laptop"),
        (IN_COMMAND, SECRET, "dev@laptop"),
        (DEFAULT, SECRET, "dev@laptop"),
        (OTHER_NAME, SECRET, "dev@laptop"),
        (PASSED, SECRET, "dev@laptop"),
    ],
    ids=["own folder", "plain", "command", "default", "other name", "passed"],
)
def test_clone_without_the_env_file_is_refused_until_the_user_drops_the_settings(clones, service, files, who):
    clones.up("ops@laptop", service, files)
    running = clones.list_ids()
    with pytest.raises(Refused, match="app loses PW") as refusal:
        clones.up(who, service, {})
    assert clones.list_ids() == running
    assert "sesame" not in f"{refusal.value} {refusal.value.hint}"
    assert "`overweave up --drop-settings`" in refusal.value.hint
    assert clones.up(who, service, {}, "--drop-settings") == {"app"}
    assert clones.up("third@laptop", service, {}) == set()


def test_outdated_env_file_is_refused(clones):
    clones.up("ops@laptop", PLAIN, SECRET)
    with pytest.raises(Refused, match="app loses PW"):
        clones.up("dev@laptop", PLAIN, {".env": "OTHER=1\n"})


@pytest.mark.parametrize(
    ("first", "second", "who"),
    [
        ((PLAIN, SECRET), (PLAIN, {".env": "PW=\n"}), "dev@laptop"),
        ((PLAIN, SECRET), ({}, {}), "dev@laptop"),
        ((PLAIN, {".env": "PW=\n"}), (PLAIN, {}), "dev@laptop"),
        ((PLAIN, {}), (PLAIN | {"user": "1"}, {}), "dev@laptop"),
        ((DEFAULT, SECRET), (DEFAULT, {".env": "OTHER=1\n"}), "dev@laptop"),
        ((DEFAULT, SECRET), (DEFAULT, {}), "ops@another-runner"),
        ((DEFAULT, {}), ({"environment": {"PW": "${PW:-other}"}}, {}), "dev@laptop"),
    ],
    ids=[
        "set empty",
        "no longer used",
        "was empty",
        "never set",
        "line taken out",
        "same pipeline",
        "other default",
    ],
)
def test_change_that_the_user_has_made_goes_through(clones, first, second, who):
    clones.up("ops@laptop", *first)
    assert clones.up(who, *second) <= {"app"}
    assert clones.up(who, *second) == set()


def test_other_services_and_a_rollback_need_no_such_variable(clones):
    clones.up("ops@laptop", PLAIN, SECRET)
    assert clones.up("dev@laptop", PLAIN, {}, "--force-recreate", "web") == {"web"}
    clones.up("dev@laptop", PLAIN, {".env": "PW=other\n"})
    (folder := clones.top / "dev/shop").joinpath(".env").unlink()
    running = clones.list_ids()
    tool.run_command(
        tool.open_session([clones.host]), ComposeSource(folder), ["rollback", "--former-secrets"]
    )
    assert len(clones.list_ids() - running) == 1
