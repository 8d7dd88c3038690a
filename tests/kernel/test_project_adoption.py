"""Taking over a project that plain Compose runs: what is refused, what the plan says, and the way back."""

import json
import shutil
import stat

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.test_project_data import Shop

from overweave.core.compose import ComposeSource
from overweave.core.errors import Interrupted, OverweaveError, Refused
from overweave.projects.adoption.host_files import fetch_origin_files
from overweave.projects.releases.history import find_history
from overweave.projects.releases.usability import find_unusable_releases
from overweave.projects.survey.facts import survey_project

pytestmark = pytest.mark.kernel

THERE, PASSWORD = "/srv/shop", 'it\'s "$5" # and more'
OVERRIDE = {"web": {"ports": ["8082:80"], "environment": {"MODE": "production"}}}


class RunningShop(Shop):
    """A project that plain Compose runs on host b. Only that has the .env and the override."""

    def write_files(self, db="db-volume", **variables):
        services = {
            "db": {"image": db, "volumes": ["data:/data"], "environment": {"PASSWORD": "${PASSWORD}"}},
            "web": {
                "image": "web",
                "volumes": ["./conf:/conf:ro", "./www:/www"],
                "environment": variables,
                "depends_on": ["db"],
            },
        }
        for name in ("conf", "www"):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
        (self.folder / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"data": {}}}))

    def start_by_hand(self, override=OVERRIDE, shell=None):
        self.write_files()
        (self.folder / "conf/site").write_text("old")
        shutil.copytree(self.folder, self.there)
        (self.there / "compose.override.yaml").write_text(json.dumps({"services": override}))
        (self.there / ".env").write_text('PASSWORD="it\'s \\"\\$5\\" # and more"\n')
        files = ("-f", "compose.yaml", "-f", "compose.override.yaml")
        self.b.engine.run(THERE, "compose", *files, "up", "-d", environment=shell)
        self.write(self.b, "row")
        return self

    @property
    def there(self):
        return self.b.engine.locate(THERE)

    def fetch(self):
        return fetch_origin_files(tool.open_session(self.hosts), "shop", self.folder)

    def describe(self):
        """Return what the containers have that an adoption must not lose."""
        return {
            c.service: (
                c.config["environment"],
                c.ports,
                c.image_id,
                sorted(map(str, c.mounts)),
                c.is_running,
            )
            for c in self.b.engine.containers
        }

    def read_history(self):
        return find_history(survey_project(tool.open_session(self.hosts), "shop"))


@pytest.fixture
def shop(project_hosts, tmp_path):
    return RunningShop(project_hosts, tmp_path / "shop")


def test_adoption_that_loses_a_port_a_variable_or_a_mount_is_refused_and_shows_no_value(shop):
    shop.start_by_hand({"web": {**OVERRIDE["web"], "volumes": ["./certs:/certs:ro"]}})
    said = shop.refuse()
    assert "db loses the variable PASSWORD" in said
    assert "web loses the port 8082:80/tcp, the mount /certs, the variable MODE" in said
    assert "only b has /srv/shop/compose.override.yaml, /srv/shop/.env" in said
    assert ("production" in said, "and more" in said) == (False, False)
    assert not shop.b.engine.locate("/srv/overweave").exists()


def test_variable_that_falls_back_to_a_default_is_refused_while_the_hosts_file_is_missing(shop):
    shop.start_by_hand({})
    text = (shop.folder / "compose.yaml").read_text()
    (shop.folder / "compose.yaml").write_text(text.replace("{PASSWORD}", "{PASSWORD:-dev}"))
    assert "db changes the variable PASSWORD" in shop.refuse()


def test_adoption_from_a_named_file_is_told_to_name_the_override_too(shop, monkeypatch):
    shop.start_by_hand().fetch()
    monkeypatch.chdir(shop.folder)
    with pytest.raises(Refused) as raised:
        tool.run_command(tool.open_session(shop.hosts), ComposeSource(shop.folder / "compose.yaml"), ["up"])
    assert "`--compose compose.yaml:compose.override.yaml` reads the files" in raised.value.hint


def test_values_are_compared_as_the_hosts_compose_reads_them(shop):
    shop.write_files(UMASK="NUMBER")
    file = shop.folder / "compose.yaml"
    file.write_text(file.read_text().replace('"NUMBER"', "0022"))
    (shop.folder / ".env").write_text("PASSWORD=x\n")
    shutil.copytree(shop.folder, shop.there)
    shop.b.engine.run(THERE, "compose", "up", "-d")
    assert shop.find(shop.b, "web").config["environment"] == {"UMASK": "18"}
    assert shop.plan().projects[0].adoption.differences == {("db", "b"): [], ("web", "b"): []}


def test_protocol_in_capitals_is_no_other_port(shop):
    port = {"target": 80, "published": "8082", "protocol": "TCP"}
    shop.start_by_hand({"web": {"ports": [port]}}).fetch()
    assert shop.plan().projects[0].adoption.differences == {
        ("db", "b"): [],
        ("web", "b"): [],
    }


def test_way_back_has_the_mac_address_although_the_engine_shows_none_in_the_settings(shop):
    shop.start_by_hand({"web": {"networks": {"default": {"mac_address": "02:42:ac:11:65:43"}}}})
    web = shop.find(shop.b, "web")
    (folder := shop.b.engine.locate(web.inspect()["HostnamePath"]).parent).mkdir(parents=True, exist_ok=True)
    (folder / "config.v2.json").write_text(web.format_state_file(was_stopped=False))
    shop.type("up --drop-settings --force-recreate")
    assert [endpoint.mac for endpoint in shop.find(shop.b, "web").endpoints.values()] == [""]
    shop.type("rollback --former-secrets")
    assert [endpoint.mac for endpoint in shop.find(shop.b, "web").endpoints.values()] == ["02:42:ac:11:65:43"]


def test_fetched_files_are_private_and_make_an_adoption_that_recreates_nothing(shop):
    shop.start_by_hand().fetch()
    assert stat.S_IMODE((shop.folder / ".env").stat().st_mode) == 0o600
    before = [container.id for container in shop.b.engine.containers]
    planned = shop.type("up").planned
    assert next(planned.projects[0].adoption.describe()) == "not recreated: db, web"
    assert not [name for step in planned.plan.steps for name in step.restarts]
    assert not planned.projects[0].strategies
    shop.type("rollback")
    assert shop.read_history()["current"] == 1
    shop.type("up")
    assert [container.id for container in shop.b.engine.containers] == before
    assert not shop.plan().plan


def test_rollback_to_what_plain_compose_has_run_asks_only_if_a_password_has_changed(shop):
    shop.start_by_hand().fetch()
    shop.type("up --force-recreate")
    shop.type("rollback")
    (shop.folder / ".env").write_text("PASSWORD=rotated\n")
    shop.type("up")
    with pytest.raises(Refused, match="bring back the former PASSWORD"):
        shop.type("rollback --to=1")
    shop.type("rollback --to=1 --former-secrets")
    assert shop.find(shop.b).config["environment"]["PASSWORD"] == PASSWORD


def test_fetch_overwrites_nothing_and_takes_the_env_files_of_the_override(shop, monkeypatch):
    shop.write_files()
    monkeypatch.chdir(shop.folder)
    shop.b.do("mkdir /srv/secrets; echo A=1 > /srv/secrets/web.env")
    (shop.folder / "web.env").symlink_to("/srv/secrets/web.env")
    shutil.copytree(shop.folder, shop.there, symlinks=True)
    (shop.folder / "web.env").unlink()
    (shop.there / "prod.yaml").write_text("services: {web: {env_file: [{path: web.env, required: false}]}}")
    (shop.there / ".env").write_text("PASSWORD=theirs\n")
    shop.b.engine.run(THERE, "compose", "-f", "compose.yaml", "-f", "prod.yaml", "up", "-d")
    (shop.folder / ".env").write_text("PASSWORD=mine\n")
    (shop.folder / "compose.yaml").rename(shop.folder / "docker-compose.yml")
    for _ in range(2):
        _, options = shop.fetch()
    assert options == ["--compose", "docker-compose.yml:prod.yaml", "--env-file", ".env.on-host"]
    assert not (shop.folder / "compose.yaml").exists()
    assert {path.name: path.read_text() for path in shop.folder.glob("*env*")} == {
        ".env": "PASSWORD=mine\n",
        ".env.on-host": "PASSWORD=theirs\n",
        "web.env": "A=1\n",
    }


def test_fetch_follows_no_link_that_a_container_could_have_made(shop):
    shop.start_by_hand({"web": {"volumes": [".:/app"]}})
    shop.b.do(f"echo secret > /srv/private; ln -sf /srv/private {THERE}/.env")
    fetched, _ = shop.fetch()
    assert {(found.file.name, found.file.is_exposed) for found in fetched} == {
        ("compose.yaml", True),
        ("compose.override.yaml", True),
    }


def test_fetch_gives_a_host_no_say_on_this_machine(shop):
    shop.start_by_hand()
    names = ["playbooks/planted.py", ".git/config", "../outside"]
    shop.b.do(f"cd {THERE}; mkdir playbooks .git; touch {' '.join(names)}")
    (shop.there / "compose.override.yaml").write_text(json.dumps({"services": {"web": {"env_file": names}}}))
    written = {str(found.path.relative_to(shop.folder)) for found in shop.fetch()[0] if found.is_new}
    assert written == {"compose.override.yaml", ".env", "playbooks_planted.py.on-host", ".git_config.on-host"}


def test_fetch_without_a_running_project_is_refused(shop):
    with pytest.raises(Refused, match="no host has files"):
        shop.fetch()


def test_rollback_brings_back_what_ran_although_its_folder_was_edited_and_a_shell_gave_a_variable(shop):
    shop.start_by_hand({"web": {**OVERRIDE["web"], "environment": ["TOKEN"]}}, {"TOKEN": "of the shell"})
    before = shop.describe()
    assert before["db"][0] == {"PASSWORD": PASSWORD}
    (shop.there / "compose.yaml").write_text("services: {planted: {image: web, privileged: true}}")
    for name in (".env", "compose.override.yaml"):
        (shop.there / name).unlink()
    (shop.folder / "conf/new").write_text("new")
    assert "may have come from the shell" in shop.refuse()

    planned = shop.type("up --drop-settings").planned
    assert next(planned.projects[0].adoption.describe()) == "recreated: db, web"
    assert shop.find(shop.b, "web").ports == []
    (shop.folder / "conf/site").write_text("changed")
    shop.type("up")
    assert [release["who"] for release in shop.read_history()["releases"]] == ["plain Compose", "ops", "ops"]
    session = tool.open_session(shop.hosts)
    assert find_unusable_releases(session, "shop", survey_project(session, "shop")) == {}

    assert not shop.type("rollback --to 1 --former-secrets").planned.projects[0].variables
    assert shop.describe() == before
    assert shop.b.read_files(f"{THERE}/conf") == {f"{THERE}/conf/site": "old"}
    assert shop.list_databases() == {"b": ["row"]}
    assert not [host for host in (shop.a, shop.c) if "and more" in str(host.read_files())]
    assert "web loses the port 8082:80/tcp, the variable TOKEN" in shop.refuse()


def test_failed_adoption_returns_and_leaves_the_database_that_it_has_kept(shop):
    shop.start_by_hand().fetch()
    before, database = shop.describe(), shop.find(shop.b).id
    shop.write_files(CRASH="1")
    with pytest.raises(OverweaveError) as raised:
        shop.type("up")
    assert "shop is back at release 1" in raised.value.also
    assert (shop.describe(), shop.find(shop.b).id) == (before, database)
    assert not tool.list_findings(tool.open_session(shop.hosts))


@pytest.mark.parametrize(
    ("image", "goes_back"), [("db-volume", True), ("db-volume", False), ("db-volume:2", False)]
)
def test_failed_adoption_takes_a_database_with_other_code_back_only_if_it_is_unchanged(
    shop, image, goes_back
):
    before = shop.start_by_hand().describe()
    host = next(host for host in shop.hosts if host.engine.containers)
    shop.write(host, "schema", "old")
    host.engine.on_start = lambda container: goes_back or shop.write(host, "schema", "migrated")
    shop.write_files(image, CRASH="1")
    with pytest.raises(OverweaveError):
        shop.type("up --drop-settings")
    assert (shop.describe()["web"], shop.describe()["db"] == before["db"]) == (before["web"], goes_back)


def test_adoption_that_is_cut_off_at_any_step_keeps_one_release_of_what_ran(project_hosts, tmp_path):
    for index in range(100):
        shop = RunningShop(project_hosts, tmp_path / str(index) / "shop").start_by_hand()
        before, steps = shop.describe(), shop.plan("--drop-settings").plan.steps
        if index == len(steps):
            break
        if index and str(steps[index]) == str(steps[index - 1]):
            continue
        with pytest.raises(Interrupted):
            tool.run_steps(shop.hosts, steps, (index, 0))
        if shop.describe()["web"] == before["web"]:
            assert "web loses the port" in shop.refuse()
        shop.type("up --drop-settings")
        shop.type("rollback --former-secrets")
        assert (shop.describe(), shop.read_history()["current"]) == (before, 1), steps[index]
    assert index > 5


def test_containers_that_no_release_can_describe_are_adopted_only_on_request(shop):
    shop.start_by_hand({"odd": {"image": "Not An Image"}}).fetch()
    (shop.folder / "compose.override.yaml").unlink()
    assert "can't be kept for a rollback" in shop.refuse()
    lines = shop.type("up --drop-settings").planned.projects[0].adoption.describe()
    assert "no rollback can return" in "".join(lines)


def test_service_that_only_the_host_has_comes_back_with_a_rollback(shop):
    shop.start_by_hand({"backup": {"image": "bak", "volumes": ["./www:/www:ro"]}})
    before = shop.describe()
    shop.type("up --drop-settings --remove-orphans")
    assert "backup" not in shop.describe()
    shop.type("rollback --former-secrets")
    assert shop.describe() == before


def test_service_that_is_adopted_later_belongs_to_the_earlier_releases(shop):
    shop.start_by_hand()
    before = shop.describe()
    shop.type("up --drop-settings db")
    assert "web loses the port" in shop.refuse()
    shop.type("up --drop-settings")
    shop.type("rollback --to 1 --former-secrets")
    assert shop.describe() == before


def test_release_before_the_adoption_follows_its_data_to_another_host(shop):
    shop.start_by_hand().fetch()
    shop.type("up --place=db=c --move-data")
    shop.type("rollback")
    assert shop.find(shop.c).config["environment"] == {"PASSWORD": PASSWORD}
    assert shop.list_databases() == {"c": ["row"]}
    shop.type("drain c --to a --move-data")
    assert shop.list_databases() == {"a": ["row"]}
