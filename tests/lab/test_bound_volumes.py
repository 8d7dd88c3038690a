"""Named volumes that are bound to a folder of the host, as for a data disk."""

from __future__ import annotations

import pytest
from tests.lab.marks import CURRENT
from tests.lab.projects import SERVER, Project, create_project_bed
from tests.lab.test_released import extract_release

pytestmark = pytest.mark.lab

FORMER = "965001e4"
"""It gave a bound volume two keys, and never replaced a volume."""
SERVICES = 'services:\n  db: {<<: *server, volumes: ["data:/www"]}\n'


class Database(Project):
    def define(self, device=""):
        options = f"driver_opts: {{type: none, o: bind, device: {device}}}" if device else ""
        self.write({"compose.yaml": f"{SERVER}{SERVICES}volumes: {{data: {{{options}}}}}\n"})

    def run_inside(self, script):
        return self.on(1, f"docker exec {self.name}-db-1 sh -c 'cd /www; {script}'").split()

    def expect_rest(self):
        with self.expect_restarts():
            self.up().ok()
        # It looks at all projects of the hosts.
        checked = self.fab("check")
        assert ("pairs green" in checked.out, f"of project {self.name}" in checked.out) == (True, False), (
            checked
        )


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """Have the former release start two projects, and move the data of one to a folder."""
    former = extract_release(FORMER, tmp_path_factory.mktemp("former"))
    with create_project_bed(CURRENT, tmp_path_factory.mktemp("volumes")) as bed:
        bed.do("host1", "mkdir /srv/pg /srv/frozen")
        bound, misled = Database(bed, "bound"), Database(bed, "misled")
        for project, device in ((bound, "/srv/pg"), (misled, "")):
            project.define(device)
            project.up(*project.place(db=1), "--start-empty=db", **former).ok()
            project.run_inside("echo 1 > first")
        misled.define("/srv/frozen")
        misled.up("--move-data=db", **former).ok()
        misled.run_inside("echo 2 > later")
        yield bed


def test_bound_volume_of_the_former_release_is_taken_over_and_moves(hosts):
    project = Database(hosts, "bound")
    with project.expect_restarts():
        project.up().ok()
        project.up().ok()
    project.up(*project.place(db=2), "--move-data=db").ok()
    assert project.on(2, "docker exec bound-db-1 ls /www; ls /srv/pg").split() == ["first", "first"]


def test_writes_that_the_former_release_has_misled_reach_the_folder(hosts):
    project = Database(hosts, "misled")
    checked = project.fab("check")
    assert (checked.status, "does not lead to /srv/frozen" in " ".join(checked.out.split())) == (1, True), (
        checked
    )
    with project.expect_restarts():
        assert project.up().status == 4
    project.up("--move-data=db").ok()
    project.run_inside("echo 3 > last")
    assert project.on(1, "ls /srv/frozen").split() == ["first", "last", "later"]
    project.expect_rest()


def test_volume_follows_its_definition_to_two_folders_and_back(hosts):
    project, files = Database(hosts, "shop"), ["0"]
    project.define()
    project.up(*project.place(db=1), "--start-empty=db").ok()
    project.run_inside("echo > 0")
    for device in ("/srv/old", "/srv/new", ""):
        project.define(device)
        project.up("--move-data=db").ok()
        files.append(str(len(files)))
        project.run_inside(f"echo > {files[-1]}")
        folder = device or "$(docker volume inspect -f {{.Mountpoint}} shop_data)"
        assert project.on(1, f"ls {folder}").split() == files
    assert project.on(1, "ls /srv/new").split() == files[:-1]
    project.expect_rest()
