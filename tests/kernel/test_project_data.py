"""`up` and a project's data, with the real planner and the hosts' real program on temporary folders."""

import json
import os
import shlex
import threading

import pytest
from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import write_project

from overweave.agent.project.base.frames import DATA
from overweave.agent.project.data.copies import list_copies
from overweave.core.compose import ComposeSource
from overweave.core.errors import Interrupted, OverweaveError
from overweave.projects.data.listing import plan_pruning
from overweave.projects.survey.facts import find_placement, survey_fleet
from overweave.projects.survey.remote import RemoteProject

pytestmark = pytest.mark.kernel


class Shop:
    """A project whose database has written one row on host c."""

    def __init__(self, hosts, folder):
        self.hosts, self.folder, (self.a, self.b, self.c) = hosts, folder, hosts
        for host in hosts:
            host.wipe()
            host.engine.on_start, host.kills_programs = lambda container: None, False

    def start(self, mount="data:/data", **more):
        write_project(self.folder, mount=mount, **more)
        self.c.engine.on_start = lambda container: self.write(self.c, "row")
        self.up("--place=db=c")
        self.c.engine.on_start = lambda container: None
        return self

    def find(self, host, service="db"):
        return next(container for container in host.engine.containers if container.service == service)

    def write(self, host, name, text="text"):
        host.engine.locate(f"{self.find(host).mounts[0]['Source']}/{name}").write_text(text)

    def list_databases(self):
        """Return the names of the files that the database sees, by each host on which it runs."""
        return {
            host.name: sorted(map(os.path.basename, host.read_files(container.mounts[0]["Source"])))
            for host in self.hosts
            for container in host.engine.containers
            if container.is_running and container.service in ("db", "pg")
        }

    def plan(self, command="", hosts=None, **more):
        return tool.plan_words(hosts or self.hosts, self.folder, command, **more)

    def up(self, command="", hosts=None, **more):
        tool.run_steps(hosts or self.hosts, self.plan(command, hosts, **more).plan.steps)

    def type(self, command, hosts=None, away=(), separate=(), **more):
        """Run a whole change, with its undo."""
        source = ComposeSource(self.folder, separate_data=separate)
        session = tool.open_session(hosts or self.hosts, away)
        return tool.run_command(session, source, shlex.split(command), **more)

    def interrupt(self, command, at, messages=0):
        steps = self.plan(command).plan.steps
        index = next(index for index, step in enumerate(steps) if str(step).startswith(at))
        with pytest.raises(Interrupted):
            tool.run_steps(self.hosts, steps, (index, messages))

    def refuse(self, command="", hosts=None, **more):
        with pytest.raises(OverweaveError) as raised:
            self.plan(command, hosts, **more)
        assert raised.value.exit_code == 4
        return str(raised.value)

    def list_states(self):
        return sorted(
            (row.host, row.state) for row in tool.list_data_rows(self.hosts) if row.key != "path:www"
        )


@pytest.fixture
def shop(project_hosts, tmp_path):
    return Shop(project_hosts, tmp_path / "shop")


def test_copy_with_a_wrong_checksum_is_refused_and_the_way_back_is_open(shop):
    shop.start().write(shop.c, "row", "original")
    shop.b.remove_rsync()
    shop.b.on_send = lambda data: (
        data.replace(b"original", b"0riginal") if data.startswith(DATA.encode()) else data
    )
    with pytest.raises(OverweaveError, match="differs from its source"):
        shop.up("--place=db=b --move-data")
    shop.b.on_send = lambda data: data
    assert shop.b.read_files("/srv/docker") == {}
    shop.up("--place=db=c")
    assert shop.list_databases() == {"c": ["row"]}


def test_full_disk_is_found_before_the_stop_also_after_an_interrupted_move(shop):
    shop.b.do("mkdir /srv/docker; mount -t tmpfs -o size=1m none /srv/docker")
    shop.start().interrupt("--place=db=b --move-data", "remove db")
    shop.up("--place=db=c")
    shop.write(shop.c, "large", "x" * (2 << 20))
    with pytest.raises(OverweaveError, match=r"the data needs 2\.0 MB"):
        shop.up("--place=db=b --move-data")
    assert shop.list_databases() == {"c": ["large", "row"]}


@pytest.mark.parametrize("has_rsync", [True, False])
def test_disk_that_fills_during_the_copy_is_left_as_it_was(shop, has_rsync):
    if not has_rsync:
        shop.c.remove_rsync()
    shop.b.do("mkdir /srv/docker; mount -t tmpfs -o size=1m none /srv/docker")
    steps = shop.start().plan("--place=db=b --move-data").plan.steps
    tool.run_steps(shop.hosts, steps[: (stop := [*map(str, steps)].index("stop db"))])
    shop.write(shop.c, "large", "x" * (2 << 20))
    with pytest.raises(OverweaveError, match=r"No space left|Wrote only"):
        tool.run_steps(shop.hosts, steps[stop:])
    assert shop.b.read_files("/srv/docker") == {}
    shop.up("--place=db=c")
    assert shop.list_databases() == {"c": ["large", "row"]}


def test_data_moves_between_disks_and_is_missed_when_its_disk_is_not_mounted(shop):
    disk, _ = (host.add_disk("/mnt/pg") for host in (shop.b, shop.c))
    shop.c.do("chown 70 /mnt/pg; chmod 700 /mnt/pg")
    shop.start("/mnt/pg:/data").up("--place=db=b --move-data=db")
    shop.b.do('[ "$(stat -c %u:%a /mnt/pg) $(ls -A /mnt/pg | xargs)" = "70:700 lost+found row" ]')
    disk.unmount()
    shop.b.do("touch /mnt/pg/initialized-after-a-reboot")
    assert "is on a disk that is not mounted at /mnt/pg" in shop.refuse()


def test_files_that_were_moved_by_hand_after_an_interruption_are_used_only_on_request(shop):
    shop.start("/mnt/pg:/data").interrupt("--place=db=b --move-data", "copy and verify", 4)
    shop.c.do("rm /mnt/pg/row")
    shop.b.do("mkdir -p /mnt/pg; echo text > /mnt/pg/row")
    assert "`--use-data db` goes on with the copy on b" in shop.refuse("--place=db=b")
    shop.up("--place=db=b --use-data=db")
    assert shop.list_databases() == {"b": ["row"]}


def test_way_back_is_open_until_the_service_has_run_and_a_finished_copy_is_not_repeated(shop):
    shop.start().b.engine.fails_to_start = True
    with pytest.raises(OverweaveError, match="can't start db"):
        shop.up("--place=db=b --move-data")
    assert shop.list_states() == [("b", "unfinished"), ("c", "in use")]
    assert not [step for step in shop.plan("--place=db=b").plan.steps if "copy and verify" in str(step)]
    shop.up("--place=db=c")
    assert shop.list_databases() == {"c": ["row"]}


def test_leave_data_covers_only_the_placed_service_and_no_restored_backup(shop):
    shop.start().up("--place=db=b --move-data")
    assert "would stay behind on b" in shop.refuse("--place=web=b --leave-data", place=(("db", ("c",)),))
    shop.c.do("touch /srv/docker/volumes/shop_data/_data/backup")
    others = [shop.a, shop.c]
    assert "somebody has changed or restored" in shop.refuse("--place=db=c --leave-data", others)
    shop.up("--place=db=c --use-data=db", others)
    shop.up()
    assert shop.list_databases() == {"c": ["backup", "row"]}


def test_second_host_needs_an_option_or_the_inventory_key(shop):
    assert "b would serve a separate copy" in shop.start().refuse("--place=db=b,c --move-data")
    shop.up("--place=db=b,c", separate=("db",))
    shop.up()
    assert shop.list_databases() == {"b": [], "c": ["row"]}


@pytest.mark.parametrize(
    ("script", "message"),
    [("", "so are the project's records"), ("rm -r /mnt/pg", "is gone"), ("rm /mnt/pg/row", "is empty")],
)
def test_vanished_data_is_refused_and_keeps_outdated_copies_from_pruning(shop, script, message):
    shop.start("/mnt/pg:/data").up("--place=db=b --move-data")
    shop.find(shop.b).is_running = False
    if script:
        shop.b.do(script)
    else:
        shop.b.wipe()
    assert message in shop.refuse()
    assert (shop.list_states(), plan_pruning(tool.list_data_rows(shop.hosts)).steps) == (
        [("b", "missing"), ("c", "only copy")],
        (),
    )
    shop.up("--start-empty=db")
    assert shop.list_databases() == {"b": []}


def test_running_service_may_empty_its_own_folder(shop):
    shop.start("/mnt/pg:/data").c.do("rm /mnt/pg/row")
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts))
    shop.up()
    assert shop.list_databases() == {"c": []}


def test_subset_of_the_hosts_neither_removes_the_volumes_nor_starts_a_twin(shop):
    others = shop.start().hosts[:2]
    with pytest.raises(OverweaveError, match="--volumes needs all its hosts"):
        tool.list_down_steps(others, volumes=True)
    tool.run_steps(others, tool.list_down_steps(others))
    assert "which is not among these hosts" in shop.refuse("", others)


def test_anonymous_volume_outlasts_down(shop):
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.start("").hosts))
    shop.up()
    assert shop.list_databases() == {"c": ["row"]}
    tool.run_steps(shop.hosts, tool.list_down_steps(shop.hosts, volumes=True))
    assert shop.c.engine.volumes == {}


@pytest.mark.parametrize(
    ("before", "service", "after"),
    [
        ("data:/data", "db", "other:/data"),
        ("", "db", "data:/data"),
        ("", "pg", ""),
        ("data:/data", "pg", "./pg:/data"),
    ],
)
def test_renamed_volume_gets_its_data_only_on_request(shop, before, service, after):
    write_project(shop.start(before).folder, service, after)
    assert f"`--move-data {service}`" in shop.refuse()
    shop.up(f"--move-data={service} --place={service}=c")
    assert (shop.list_databases(), len(shop.c.engine.containers)) == ({"c": ["row"]}, 1)


@pytest.mark.parametrize("service", ["db", "pg"])
def test_service_that_no_longer_mounts_its_data_needs_an_option_once(shop, service):
    write_project(shop.start().folder, service, "")
    assert f"{service} would no longer mount the volume shop_data" in shop.refuse()
    shop.up(f"--start-empty={service} --place={service}=c --remove-orphans")
    shop.up()
    assert (shop.list_databases(), shop.list_states()) == ({"c": []}, [("c", "in use"), ("c", "only copy")])


def test_renamed_service_does_not_write_beside_its_former_self(shop):
    write_project(shop.start().folder, "pg")
    assert "beside db, which the files no longer have" in shop.refuse()
    shop.up("--use-data=pg")
    assert [container.service for container in shop.c.engine.containers] == ["pg"]


def test_older_checkout_leaves_a_service_in_the_placement(shop):
    (shop.start().folder / "compose.yaml").write_text(
        "services: {web: {image: web, volumes: ['./www:/www']}}"
    )
    shop.up()
    write_project(shop.folder)
    assert "placed on c, which is not among" in shop.refuse("", shop.hosts[:2])


def test_clone_in_another_folder_is_not_started_as_a_second_project(shop):
    shop.folder = shop.start().folder.rename(shop.folder.with_name("clone"))
    assert "`--project shop` updates that project instead" in shop.refuse()
    shop.up("--start-empty=db")


def test_clone_does_not_write_to_a_volume_with_a_fixed_name_beside_the_original(shop):
    shop.folder = shop.start().folder.rename(shop.folder.with_name("clone"))
    file = shop.folder / "compose.yaml"
    file.write_text(file.read_text().replace('"data": null', '"data": {"name": "shop_data"}'))
    assert "shop-db-1 writes to it, too" in shop.refuse()


def test_plan_names_the_last_deployment_and_the_variables_that_change(shop):
    shop.start(environment={"PASSWORD": "production", "SAME": "1"})
    write_project(shop.folder, environment={"PASSWORD": "staging", "SAME": "1", "DEBUG": "1"})
    assert shop.plan().projects[0].notes == []
    (planned,) = shop.plan(who="colleague").projects
    assert planned.variables == ["DEBUG", "PASSWORD"]
    assert planned.notes[0].endswith(f"UTC by ops from {shop.folder}")


def test_moved_service_keeps_its_image_until_a_pull(shop):
    shop.b.engine.images["db-volume"] = "sha256:newer"
    running = shop.start().find(shop.c).image_id
    for command in ("--place=db=b --move-data", ""):
        shop.up(command)
        assert (shop.find(shop.b).image_id, shop.b.engine.images["db-volume"]) == (running, "sha256:newer")
    shop.up("--pull")
    assert shop.find(shop.b).config["image"] == "db-volume"


def test_pruning_removes_outdated_copies_and_no_changed_one(shop):
    shop.start()
    for host in "bca":
        shop.up(f"--place=db={host} --move-data")
    shop.b.do("touch /srv/docker/volumes/shop_data/_data/backup")
    assert shop.list_states() == [
        ("a", "in use"),
        ("b", "only copy"),
        ("c", "left behind"),
        ("c", "set aside"),
    ]
    tool.run_steps(shop.hosts, plan_pruning(tool.list_data_rows(shop.hosts)).steps)
    assert (shop.list_states(), shop.c.engine.volumes) == ([("a", "in use"), ("b", "only copy")], {})


def test_empty_volume_of_an_interrupted_move_is_not_taken_for_the_anonymous_data(shop):
    shop.start("").interrupt("--place=db=b --move-data", "copy and verify", 4)
    assert "would stay behind on c" in shop.refuse()


def test_move_does_not_stop_a_service_that_mounts_only_shipped_files_read_only(shop):
    (shop.folder / "conf").mkdir(parents=True)
    (shop.folder / "conf/settings").write_text("text")
    write_project(shop.folder, mount="./conf:/conf:ro", image="web")
    shop.up("--place=db=c")
    assert not shop.plan("--place=db=b --move-data").projects[0].moving


def read_placement(host):
    projects, _ = survey_fleet(tool.open_session([host]))
    return find_placement(projects["shop"])


def test_skipped_replica_keeps_its_place_and_its_data_until_it_catches_up(shop):
    shop.start().up("--place=db=b,c --members=db --start-empty=db")
    write_project(shop.folder, mount="data:/data", environment={"NEW": "1"})
    shop.up(hosts=[shop.a, shop.b], away=["c"])
    placement = read_placement(shop.a)
    assert (placement["services"]["db"], placement["data"]["volume:shop_data"]["hosts"]) == (["b", "c"],) * 2
    assert (placement["behind"], placement["abandoned"]) == ({"db": ["c"]}, {})
    shop.up()
    assert (read_placement(shop.c)["behind"], shop.list_databases()) == ({}, {"b": [], "c": ["row"]})


def test_database_leaves_a_skipped_host_only_when_asked_and_is_remembered_there(shop):
    others = {"hosts": [shop.a, shop.b], "away": ["c"]}
    with pytest.raises(OverweaveError, match="--start-empty db"):
        shop.start().plan("--place=db=b", **others)
    shop.up("--place=db=b --leave-data", **others)
    assert read_placement(shop.a)["abandoned"] == {"db": ["c"]}
    shop.up()
    assert read_placement(shop.a)["abandoned"] == {"db": ["c"]}, "the run has not seen it gone"
    shop.up()
    assert (read_placement(shop.a)["abandoned"], shop.list_databases()) == ({}, {"b": []})


def test_rollback_of_a_renamed_service_starts_no_second_writer(shop):
    write_project(shop.start().folder, "pg")
    shop.up("--use-data=pg")
    with pytest.raises(OverweaveError, match="db would write to the volume shop_data on c beside pg"):
        shop.type("rollback")
    shop.type("rollback --use-data db")
    assert [c.service for c in shop.c.engine.containers] == ["db"]


def test_containers_are_listed_once_however_many_volumes_a_project_has(shop):
    volumes = [f"v{number}" for number in range(30)]
    shop.folder.mkdir()
    services = {"db": {"image": "web", "volumes": [f"{name}:/{name}" for name in volumes]}}
    (shop.folder / "compose.yaml").write_text(
        json.dumps({"services": services, "volumes": dict.fromkeys(volumes)})
    )
    shop.up("--place=db=c")
    asked = []
    shop.c.engine.on_get = asked.append
    shop.plan()
    assert asked.count("/containers/json?all=1") in (1, 2)


def test_inspection_ends_with_its_connection_although_the_engine_hangs(shop):
    is_asked, may_answer = threading.Event(), threading.Event()
    shop.start().c.engine.on_get = lambda path: is_asked.set() or may_answer.wait()
    (patience := threading.Timer(30, may_answer.set)).start()
    # Closing waits for the program's end.
    with RemoteProject("shop").open(tool.open_session([shop.c]), "c", list_copies):
        assert is_asked.wait(30)
    assert not may_answer.is_set()
    patience.cancel()
    may_answer.set()


def test_target_that_is_lost_before_the_handover_does_not_get_a_valid_copy(shop):
    shop.start().interrupt("--place=db=b --move-data", "stop db")
    shop.type("up", [shop.a, shop.c], away=["b"])
    assert shop.list_databases() == {"c": ["row"]}
    shop.type("up --move-data")
    assert shop.list_databases() == {"b": ["row"]}
