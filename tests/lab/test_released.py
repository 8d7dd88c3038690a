"""Today's code takes over a fleet that a release has deployed, restarts nothing, and removes all of it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from tests.lab import swarms
from tests.lab.bed import CHECKOUT, GREEN, NOTHING_TO_DO, SLOT, bed_of, differences, fresh
from tests.lab.test_images import root_file_system, tags

from overweave.core.model import BUSYBOX, OWN_IMAGE

pytestmark = pytest.mark.lab
FLEETS = [
    pytest.param("5f140571", "28", ("--encrypt",), id="swarm-in-a-tunnel"),
    pytest.param("e8da776", "20.10-consul", (), id="first-consul"),
    pytest.param("5f140571", "20.10-consul", (), id="consul", marks=pytest.mark.long),
    pytest.param("5f140571", "20.10-etcd", (), id="etcd", marks=pytest.mark.long),
    pytest.param("e8da776", "28", (), id="first-swarm", marks=pytest.mark.long),
    pytest.param("e8da776", "20.10-etcd", (), id="first-etcd", marks=pytest.mark.long),
]
BOOT = "$(sed -n 's/^ExecStart=//p' /etc/systemd/system/overweave-boot.service)"


def code_of(release, folder):
    """The arguments of `Bed.run` that run the release's code."""
    archive = subprocess.run(("git", "archive", release), cwd=CHECKOUT, capture_output=True)
    assert archive.returncode == 0, f"this clone lacks {release}: git fetch --unshallow"
    subprocess.run(("tar", "-x", "-C", folder), input=archive.stdout, check=True)
    environment = {"PYTHONPATH": str(folder / "src")}
    where = (sys.executable, "-c", "import overweave; print(overweave.__file__)")
    assert Path(subprocess.check_output(where, env=environment, text=True)).is_relative_to(folder)
    return {"cwd": folder, "environment": environment}


def running(bed):
    """Each engine's process, the start time of each container, and the id of each network."""
    return {name: state.alive for name, state in bed.state().items()}


@pytest.mark.parametrize(("release", "engine", "options"), FLEETS)
def test_a_fleet_of_the_release_is_taken_over_and_destroyed(
    release, engine, options, tmp_path, tmp_path_factory
):
    former = code_of(release, tmp_path_factory.mktemp("release"))
    with bed_of(fresh(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [engine]), tmp_path) as bed:
        bed.make_clean()
        assert GREEN in bed.deploy("--backend", "auto", *options, **former).ok().out
        swarms.run(bed, "host2", "app")
        before = running(bed)

        bed.deploy().ok()
        assert bed.deploy().ok().out == NOTHING_TO_DO
        assert bed.do("host2", "ls /var/lib/overweave/boot").split() == ["boot-gossip.py", "finish-boot.sh"]
        assert bed.do("host2", f"{BOOT} 2>&1") == "all there: nothing was to be done\n"
        bed.prove(GREEN)
        assert running(bed) == before

        bed.do("host2", "docker rm -f app")
        bed.fab("destroy-overlay", "--yes").ok()
        assert differences(bed.pristine, bed.state()) == []


@pytest.mark.long
@pytest.mark.parametrize(("release", "engine"), [("5f140571", "28"), ("e8da776", "20.10-consul")])
def test_anchors_keep_the_default_image_of_the_release(release, engine, tmp_path, tmp_path_factory):
    former = code_of(release, tmp_path_factory.mktemp("release"))
    with bed_of(fresh(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [engine]), tmp_path) as bed:
        bed.make_bare()
        before, wanted = bed.state(), bed.wanted()
        archives = {name: path for name, path in wanted["images"]["archives"].items() if name != bed.image}
        two = wanted | {"hosts": {name: wanted["hosts"][name] for name in ("host1", "host2")}}
        # The archive stands in for the registry that the release pulled from.
        then = two | {"images": {"archives": archives | {BUSYBOX: str(root_file_system(bed))}}}
        bed.deploy("--backend", "auto", inventory=bed.write("then.yml", then), **former).ok()
        alive = running(bed)

        now = bed.write("two.yml", two | {"images": {"archives": archives}})
        assert OWN_IMAGE not in bed.deploy(inventory=now).ok().out
        assert bed.deploy(inventory=now).ok().out == NOTHING_TO_DO
        assert running(bed) == alive

        bed.write(bed.inventory.name, wanted | {"images": {"archives": archives}})
        assert GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert GREEN in bed.fab("validate-overlay", "--new-containers").ok().out
        assert (tags(bed, "host2"), tags(bed, "host3")) == ([BUSYBOX], [OWN_IMAGE])
        bed.fab("destroy-overlay", "--yes").ok()
        assert differences(before, bed.state()) == []
