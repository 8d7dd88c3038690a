"""A fleet with a cluster store goes from Docker 20.10 to 28 by runbooks, while a counter counts."""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

import pytest
from tests.lab import swarms
from tests.lab.bed import open_bed
from tests.lab.counter import run_counter
from tests.lab.outcome import NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab import image

pytestmark = [pytest.mark.lab, pytest.mark.long]
PROGRAMS = (
    *("sbin/dockerd", "sbin/docker-proxy", "sbin/runc"),
    *("bin/docker", "bin/containerd", "bin/containerd-shim-runc-v2"),
)
BUNDLE_PATH = "/opt/docker28"
INSTALL = (
    f"systemctl stop docker.socket docker containerd && cp -r --remove-destination {BUNDLE_PATH}/usr / "
    "&& systemctl start docker"
)


def bundle_engine_programs(folder: Path, programs: Sequence[str] = PROGRAMS) -> Path:
    """Copy the programs of Docker 28 and their libraries into ``folder``: Debian 11 has no packages of
    them."""
    root = image.ensure_engine_image("28", str).rootfs
    for program in programs:
        copy = folder / "usr" / program
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(root / "usr" / program, copy)
        needs = subprocess.run(("chroot", root, "ldd", f"/usr/{program}"), capture_output=True, text=True)
        for library in re.findall(r"/(\S+)", needs.stdout):
            shutil.copy(root / library, folder)
        for loader in folder.glob("ld-linux*") if needs.returncode == 0 else ():
            for change in (
                ("--set-interpreter", f"{BUNDLE_PATH}/{loader.name}"),
                ("--force-rpath", "--set-rpath", BUNDLE_PATH),
            ):
                subprocess.run(("patchelf", *change, copy), check=True)
    return folder


def test_app_loses_no_writes_during_docker_upgrade_from_20_10_to_28(tmp_path):
    programs = bundle_engine_programs(tmp_path / "docker28")
    upgrade = ("runbook.engine-upgrade", "--to", "28", "--by", INSTALL, "--yes")
    with open_bed(create_fresh_lab(f"s{SLOT}", 3, f"{swarms.LAN}.0/24"), tmp_path) as bed:
        for host in bed.hosts:
            shutil.copytree(programs, f"/proc/{host.pid}/root{BUNDLE_PATH}")
            bed.do(host.name, f"for program in {BUNDLE_PATH}/usr/sbin/*; do $program --version; done")
        bed.deploy().ok()
        with run_counter(bed, "host1", ["host2", "host3"]) as counter:
            assert "overweave runbook.leave-cluster-store" in swarms.extract_suggested_commands(
                bed.fab(*upgrade)
            )
            for words in (("runbook.leave-cluster-store", "--yes"), upgrade):
                begun = time.time()
                bed.fab(*words).ok()
                counter.wait()
                figures = counter.figures(begun)
                print(f"{words[0]}: {time.time() - begun:.0f} s, {figures}")
                assert (figures.lost, figures.acknowledged > 0) == (0, True)
        for host in bed.hosts:
            assert bed.do(host.name, "docker version -f {{.Server.Version}}").startswith("28.")
        assert bed.deploy().ok().out == NOTHING_TO_DO
