"""`--install-docker` with the real apt and dnf. A host that has another engine never gets a second one."""

from __future__ import annotations

import json
import shutil
import signal

import pytest
from tests.harness.engines import read_current_version
from tests.lab.bed import open_bed
from tests.lab.marks import on_current
from tests.lab.outcome import ALL_PAIRS_GREEN, NOTHING_TO_DO
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.lab import Lab
from overweave.lab.waiting import wait_for

pytestmark = pytest.mark.lab

NAME, SUBNET = f"i{SLOT}", f"10.99.{20 + SLOT}.0/24"
INSTALL_DOCKER = "--install-docker"
TWO_HOSTS = ("-H", "host1,host2")
TWO_GREEN = "2 of 2 directed pairs green on overweave"
SHOW_DOCKER_STATE = "systemctl is-enabled docker; systemctl is-active docker"
ENABLED_AND_ACTIVE = "enabled\nactive\n"
LIST_DEBS = "dpkg-query -W -f '${Package} ${db:Status-Abbrev}\\n'"
SHOW_APT_STATE = f"{LIST_DEBS}; ls /var/lib/apt/lists /var/cache/apt/archives"

# As on RHEL 8, dnf and firewalld have a Python of their own. podman-docker answers to the name "docker".
LIKE_RHEL_8 = """\
systemctl disable --now firewalld 2> /dev/null
mkdir -p /tmp/python39/usr/bin /tmp/podman-docker/usr/bin
cp -L /usr/bin/python3 /usr/libexec/platform-python
cp -L /usr/bin/python3 /tmp/python39/usr/bin/python3.9
sed -i --follow-symlinks '1s,.*,#!/usr/libexec/platform-python,' /usr/bin/dnf
printf '#!/bin/sh\\nexec podman "$@"\\n' > /tmp/podman-docker/usr/bin/docker
pack() { # NAME PROVIDES
  printf '%s\\n' "Name: $1" 'Version: 1' 'Release: 1' 'Summary: lab' 'License: none' 'AutoReqProv: no' \\
    "Provides: $2" %description lab %install "cp -a /tmp/$1/. %{buildroot}" %files '/usr/bin/*' > /tmp/$1.spec
  rpmbuild --quiet -bb --define '_topdir /tmp/rpm' --define '_rpmdir /srv/base' \\
    --define '_build_id_links none' --define '__os_install_post %{nil}' --define 'debug_package %{nil}' \\
    --define '_binary_payload w1.zstdio' /tmp/$1.spec
}
pack python39 python3.9
pack podman-docker docker
rm -r /srv/base/repodata
createrepo_c --quiet /srv/base
rm /usr/bin/python3*
"""
LIST_RPMS = "rpm -qa --queryformat '%{NAME}\\n' | sort"


def create_bed(folder, count, like):
    return open_bed(create_fresh_lab(NAME, hosts=count, subnet=SUBNET, engines=["28"], like=like), folder)


def list_engine_findings(bed, *words):
    ran = bed.fab("preflight", INSTALL_DOCKER, "--json", "-", *words)
    return [found for found in json.loads(ran.out)["findings"] if found["check"].startswith("engine.")]


@on_current
def test_install_refuses_dockerd_outside_path_and_suggests_symlink(clean):
    clean.do("host2", "mkdir /opt/engine; mv /usr/sbin/dockerd /opt/engine")
    clean.undo.append(
        lambda: clean.do("host2", "rm -f /usr/bin/dockerd; mv /opt/engine/* /usr/sbin; rmdir /opt/engine")
    )
    ran = clean.deploy(INSTALL_DOCKER, "-H", "host2")
    assert (ran.status, ran.out) == (4, "")
    assert "Docker is installed as /opt/engine/dockerd, and root's PATH has no dockerd" in ran.said
    clean.do("host2", ran.said.split("`")[1])
    assert f"host2  {read_current_version()}" in clean.fab("status", "-H", "host2").out


@pytest.mark.long
def test_docker_is_installed_only_where_missing_and_kept_after_destroy(tmp_path):
    like = ["debian", "fresh", "fresh"]
    with create_bed(tmp_path, 3, like) as bed:
        bare, engine = bed.do("host2", SHOW_APT_STATE), bed.do("host1", "systemctl show -p MainPID docker")
        refused = bed.deploy(*TWO_HOSTS)
        assert (refused.status, f"add {INSTALL_DOCKER}" in refused.said) == (4, True)
        planned = bed.deploy(*TWO_HOSTS, INSTALL_DOCKER, "--encrypt", "--dry-run").ok().out
        assert "host2\n  install Docker (docker.io, docker-cli) with apt-get" in planned
        assert "then: preflight of the new engines" in planned
        assert "host1" not in planned
        refused = bed.deploy("-H", "host2", INSTALL_DOCKER, "--backend", "consul")
        assert (refused.status, "apt-get would install Docker 28." in refused.said) == (4, True)
        assert bed.do("host2", SHOW_APT_STATE) == bare

        result = json.loads(bed.deploy(*TWO_HOSTS, INSTALL_DOCKER, "--encrypt", "--json", "-").ok().out)
        assert [stage["title"] for stage in result["plan"][:2]] == ["docker", "packages"]
        assert bed.do("host1", "systemctl show -p MainPID docker") == engine
        assert bed.deploy(*TWO_HOSTS, INSTALL_DOCKER, "--encrypt").ok().out == NOTHING_TO_DO

        assert ALL_PAIRS_GREEN in bed.fab("add-host", "host3", INSTALL_DOCKER, "--yes").ok().out
        bed.lab.host("host3").erase()
        Lab.up(NAME)
        shutil.copy(bed.lab.known_hosts, bed.home / ".ssh/known_hosts")
        assert ALL_PAIRS_GREEN in bed.fab("replace-host", "host3", INSTALL_DOCKER, "--yes").ok().out

        assert "Docker stays installed" in bed.fab("destroy-overlay", "--yes").ok().out
        offered = bed.do("host2", "sed -n 's/^Package: //p' /srv/engine/Packages").split()
        new = {line.split()[0] for line in {*bed.do("host2", LIST_DEBS).splitlines()} - {*bare.splitlines()}}
        assert {"docker.io", "docker-cli", "containerd"} <= new <= {*offered}
        assert bed.do("host2", SHOW_DOCKER_STATE) == ENABLED_AND_ACTIVE


@pytest.mark.long
def test_dnf_installs_docker_and_python_but_never_podman_docker(tmp_path):
    with create_bed(tmp_path, 2, ["rhel+fresh"]) as bed:
        reloads, installs = list_engine_findings(bed, "-H", "host1")
        assert (reloads["check"], "docker-ce (28." in installs["seen"]) == ("engine.firewalld", True)
        bed.do("host1", "systemctl disable --now firewalld 2> /dev/null")
        bed.do("host2", f"{LIKE_RHEL_8}mv /etc/yum.repos.d/docker-ce.repo /tmp")
        refused = bed.deploy(INSTALL_DOCKER)
        assert (refused.status, refused.out) == (4, "")
        assert "host2: Docker can't be installed: none of its package repositories has it" in refused.said
        assert "-o /etc/yum.repos.d/docker-ce.repo https://download.docker.com/linux/" in refused.said
        assert (bed.do("host1", LIST_RPMS), bed.do("host2", LIST_RPMS)) == ("", "")
        bed.do("host2", "mv /tmp/docker-ce.repo /etc/yum.repos.d")

        # An installation outlives its run, and the next run waits for it.
        with bed.start("deploy-overlay", INSTALL_DOCKER, "-H", "host1", inventory=bed.inventory) as run:
            installing = "ps -eo args | grep -c '[d]nf -y --exclude' || :"
            wait_for(lambda: int(bed.do("host1", installing)), 120, "dnf installs Docker")
            run.send_signal(signal.SIGKILL)

        # Only the preflight of the new engine sees this.
        bed.do("host2", """mkdir /etc/docker; echo '{"live-restore": true}' > /etc/docker/daemon.json""")
        refused = bed.deploy(INSTALL_DOCKER, "--wait-lock", "200")
        assert refused.status == 4
        assert "live-restore is on" in refused.said
        assert "Docker stays installed on host2" in refused.said
        bed.do("host2", "rm /etc/docker/daemon.json; systemctl restart docker")

        assert TWO_GREEN in bed.deploy(INSTALL_DOCKER, "--encrypt").ok().out
        assert {"python39", "wireguard-tools"} <= {*bed.do("host2", LIST_RPMS).split()}
        bed.fab("destroy-overlay", "--yes").ok()
        for name in ("host1", "host2"):
            assert bed.do(name, LIST_RPMS).split() == ["containerd.io", "docker-ce", "docker-ce-cli"]
            assert bed.do(name, SHOW_DOCKER_STATE) == ENABLED_AND_ACTIVE


LISTEN = "import socket; s = socket.socket(socket.AF_UNIX); s.bind('/run/docker.sock'); s.listen()"
OTHER_ENGINES = {
    "Docker is installed as a snap": (
        "touch /etc/systemd/system/snap.docker.dockerd.service",
        "rm /etc/systemd/system/snap.docker.dockerd.service",
    ),
    "the user nobody has rootless Docker": (
        "cp /usr/bin/sleep /opt/dockerd\n"
        "systemd-run -q -p Type=exec --uid nobody --unit other /opt/dockerd 1d",
        "systemctl stop other; rm /opt/dockerd",
    ),
    "/var/run/docker.sock leads to Podman": (
        "ln -s /run/podman/podman.sock /run/docker.sock",
        "rm /run/docker.sock",
    ),
    "/usr/bin/docker leads to Podman": (
        "printf '#!/bin/sh\\nexec /usr/bin/podman \"$@\"\\n' > /usr/bin/docker; chmod +x /usr/bin/docker",
        "rm /usr/bin/docker",
    ),
    "the host has Podman (/usr/bin/podman)": ("cp /usr/bin/true /usr/bin/podman", "rm /usr/bin/podman"),
    "another program listens": (
        f'systemd-run -q --unit other python3 -c "{LISTEN}; [s.accept()[0].close() for _ in range(99)]"; '
        "until [ -S /run/docker.sock ]; do sleep 0.1; done",
        "systemctl stop other; rm /run/docker.sock",
    ),
}


@pytest.mark.long
def test_preflight_reports_podman_snap_or_rootless_docker_and_dead_package_mirror(tmp_path):
    with create_bed(tmp_path, 1, ["fresh"]) as bed:
        for seen, (make, remove) in OTHER_ENGINES.items():
            bed.do("host1", make)
            (found,) = list_engine_findings(bed)
            assert (found["check"], found["severity"], seen in found["seen"]) == (
                "engine.other",
                "error",
                True,
            )
            bed.do("host1", remove)

        sources = "/etc/apt/sources.list.d/engine.list"
        bed.do("host1", f"sed -i 's,file:/srv/engine,file:/srv/gone,' {sources}")
        (found,) = list_engine_findings(bed)
        assert (found["severity"], "/srv/gone" in found["seen"]) == ("error", True), found["seen"]
        bed.do("host1", f"sed -i 's,/srv/gone,/srv/engine,' {sources}")

        # Rootless Docker from Docker's packages has their dockerd, and their units disabled.
        bed.deploy(INSTALL_DOCKER).ok()
        bed.fab("destroy-overlay", "--yes").ok()
        bed.do("host1", "systemctl -q disable --now docker.service docker.socket")
        bed.do("host1", OTHER_ENGINES["the user nobody has rootless Docker"][0])
        refused = bed.deploy(INSTALL_DOCKER)
        assert (refused.status, "rootless Docker" in refused.said) == (4, True)
        assert bed.do("host1", "systemctl is-active docker || :") == "inactive\n"
