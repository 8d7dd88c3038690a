"""Today's code takes over a fleet that a release has deployed, restarts nothing, and removes all of it."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.tiers import skip_for_lack_of
from tests.lab import swarms
from tests.lab.bed import CHECKOUT, open_bed
from tests.lab.host_state import diff_persistent_state
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab
from tests.lab.test_images import extract_rootfs_tar, list_image_tags

from overweave.core.model import BUSYBOX, OWN_IMAGE

pytestmark = pytest.mark.lab
FLEETS = [
    pytest.param("5f140571", "28", ("--encrypt",), id="swarm-in-a-tunnel"),
    pytest.param("e8da776", "20.10-consul", (), id="first-consul"),
    pytest.param("62237305", "20.10-consul", (), id="consul-of-0.8.0"),
    pytest.param("5f140571", "20.10-consul", (), id="consul", marks=pytest.mark.long),
    pytest.param("5f140571", "20.10-etcd", (), id="etcd", marks=pytest.mark.long),
    pytest.param("e8da776", "28", (), id="first-swarm", marks=pytest.mark.long),
    pytest.param("e8da776", "20.10-etcd", (), id="first-etcd", marks=pytest.mark.long),
]
BOOT_UNIT_COMMAND = "$(sed -n 's/^ExecStart=//p' /etc/systemd/system/overweave-boot.service)"


def extract_release(release, folder):
    """Extract a release into a folder, and return the arguments of `Bed.run` that run its code."""
    archive = subprocess.run(f"git archive {release}", shell=True, cwd=CHECKOUT, capture_output=True)
    if archive.returncode:
        skip_for_lack_of("the commits of earlier releases, which a clone gets by `git fetch --unshallow`")
    subprocess.run(("tar", "-x", "-C", folder), input=archive.stdout, check=True)
    environment = {"PYTHONPATH": str(folder / "src")}
    where = (sys.executable, "-c", "import overweave; print(overweave.__file__)")
    assert Path(subprocess.check_output(where, env=environment, text=True)).is_relative_to(folder)
    return {"cwd": folder, "environment": environment}


def deploy_release(bed, former, *words, **more):
    """Deploy with an earlier release. On Docker 29.10, it builds a swarm but fails the proof."""
    ran = bed.deploy(*words, **former, **more)
    if bed.lab.host("host1").run(("test", "-d", "/run/docker/netns/overlay")).ok:
        assert (ran.status, "vxlan: not measured" in ran.out) == (1, True), ran
    else:
        assert re.search(r"\b(\d+) of \1 directed pairs green", ran.ok().out)


def snapshot_running_state(bed):
    """Return each engine's process, each container's start time, and each network's id."""
    return {name: state.alive for name, state in bed.state().items()}


@pytest.mark.parametrize(("release", "engine", "options"), FLEETS)
def test_fleet_of_earlier_release_is_adopted_without_restarts_and_destroyed(
    release, engine, options, tmp_path, tmp_path_factory
):
    former = extract_release(release, tmp_path_factory.mktemp("release"))
    with open_bed(create_fresh_lab(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [engine]), tmp_path) as bed:
        bed.make_clean()
        deploy_release(bed, former, "--backend", "auto", *options)
        swarms.run_idle_container(bed, "host2", "app")
        before = snapshot_running_state(bed)

        bed.deploy().ok()
        assert bed.deploy().ok().out == NOTHING_TO_DO
        scripts = {*bed.do("host2", "ls /var/lib/overweave/boot").split()} - {"pinned-addresses.py"}
        assert scripts == {"boot-gossip.py", "finish-boot.sh"}
        assert bed.do("host2", f"{BOOT_UNIT_COMMAND} 2>&1") == "all there: nothing was to be done\n"
        bed.prove(ALL_PAIRS_GREEN)
        assert snapshot_running_state(bed) == before

        bed.do("host2", "docker rm -f app")
        bed.fab("destroy-overlay", "--yes").ok()
        assert diff_persistent_state(bed.pristine, bed.state()) == []


@pytest.mark.long
@pytest.mark.parametrize(("release", "engine"), [("5f140571", "28"), ("e8da776", "20.10-consul")])
def test_anchor_containers_from_earlier_release_keep_their_image_after_upgrade(
    release, engine, tmp_path, tmp_path_factory
):
    former = extract_release(release, tmp_path_factory.mktemp("release"))
    with open_bed(create_fresh_lab(f"s{SLOT}", 3, f"{swarms.LAN}.0/24", [engine]), tmp_path) as bed:
        bed.make_bare()
        before, wanted = bed.state(), bed.wanted()
        archives = {name: path for name, path in wanted["images"]["archives"].items() if name != bed.image}
        two = wanted | {"hosts": {name: wanted["hosts"][name] for name in ("host1", "host2")}}
        # The archive stands in for the registry that the release pulled from.
        then = two | {"images": {"archives": archives | {BUSYBOX: str(extract_rootfs_tar(bed))}}}
        deploy_release(bed, former, "--backend", "auto", inventory=bed.write("then.yml", then))
        alive = snapshot_running_state(bed)

        now = bed.write("two.yml", two | {"images": {"archives": archives}})
        assert OWN_IMAGE not in bed.deploy(inventory=now).ok().out
        assert bed.deploy(inventory=now).ok().out == NOTHING_TO_DO
        assert snapshot_running_state(bed) == alive

        bed.write(bed.inventory.name, wanted | {"images": {"archives": archives}})
        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", "--yes").ok().out
        assert ALL_PAIRS_GREEN in bed.fab("validate-overlay", "--new-containers").ok().out
        assert (list_image_tags(bed, "host2"), list_image_tags(bed, "host3")) == ([BUSYBOX], [OWN_IMAGE])
        bed.fab("destroy-overlay", "--yes").ok()
        assert diff_persistent_state(before, bed.state()) == []
