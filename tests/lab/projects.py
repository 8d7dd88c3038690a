"""Hosts named by address, and a project's folder on this machine, for the tests of `up`."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import contextmanager
from dataclasses import dataclass

from tests.harness.engines import find_engine_program
from tests.lab import variety
from tests.lab.bed import OVERWEAVE, Bed
from tests.lab.swarms import create_swarm_bed

PLUGIN = "/usr/libexec/docker/cli-plugins/docker-compose"
OTHER_COMPOSE = os.environ.get("OVERWEAVE_TEST_COMPOSE") or find_engine_program("docker-compose")
"""A Compose program that replaces that of the hosts, whatever their engine."""
BUILDX = os.environ.get("OVERWEAVE_TEST_BUILDX") or find_engine_program("docker-buildx")
"""A buildx program for the hosts, which have none."""
SWITCH_STORE = """\
docker save {image} > /root/image.tar
systemctl stop docker docker.socket containerd
# The store can't lie on the host's own overlay.
mountpoint -q /var/lib/containerd || mount -t tmpfs none /var/lib/containerd
mkdir -p /etc/docker
echo '{settings}' > /etc/docker/daemon.json
systemctl start docker
docker load < /root/image.tar
"""
SERVER = """\
x-server: &server
  image: IMAGE
  command: httpd -f -h /www
  stop_signal: KILL
"""


@contextmanager
def create_project_bed(engine, folder, like=()):
    with create_swarm_bed(engine, folder, like=like) as bed:
        variety.name_by_address(bed)
        for program, path in ((OTHER_COMPOSE, PLUGIN), (BUILDX, PLUGIN.replace("-compose", "-buildx"))):
            for host in bed.hosts if program else ():
                shutil.copy(program, f"/proc/{host.pid}/root{path}")
        yield bed


def use_containerd_store(bed, *names):
    """Give the named hosts of a new bed the containerd store, and all others overlay2, whichever is their
    engine's default."""
    for name in (host.name for host in bed.hosts):
        wanted = name in names
        if ("containerd.snapshotter" in bed.do(name, "docker info -f {{.DriverStatus}}")) != wanted:
            settings = json.dumps({"features": {"containerd-snapshotter": wanted}})
            bed.do(name, SWITCH_STORE.format(image=bed.image, settings=settings))


@dataclass
class Project:
    bed: Bed
    name: str
    user: str = "root"

    @property
    def folder(self):
        return self.bed.folder / self.name

    @property
    def hosts(self):
        return "-H", ",".join(f"{self.user}@{host.address}" for host in self.bed.hosts)

    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text.replace("IMAGE", self.bed.image))

    def place(self, **numbers):
        """Return the options that place each service on the hosts with these digits."""
        return [
            f"--place={service}={','.join(self.bed.hosts[int(n) - 1].address for n in str(digits))}"
            for service, digits in numbers.items()
        ]

    def command(self, task, *words):
        return task, *self.hosts, "--compose", str(self.folder), *words

    def fab(self, *words, **more):
        return self.bed.run(*self.command(*words), **more)

    def up(self, *words, **more):
        return self.fab("up", "--yes", *words, **more)

    def type(self, *words, **more):
        """Run `overweave` in the project's folder."""
        return self.bed.run(*words, program=OVERWEAVE, cwd=self.folder, **more)

    def on(self, number, script):
        return self.bed.do(f"host{number}", f"cd /srv/overweave/{self.name} 2> /dev/null || :; {script}")

    def list_containers(self):
        """Return the ID and start of each container, by names such as ``api@2``."""
        template = """'{{index .Config.Labels "com.docker.compose.service"}} {{.State.StartedAt}}{{.Id}}'"""
        script = (
            f"docker ps -aqf label=com.docker.compose.project={self.name} | xargs -r docker inspect -f "
            f"{template}"
        )
        return {
            f"{line.split()[0]}@{n}": line.split()[1]
            for n in range(1, len(self.bed.hosts) + 1)
            for line in self.on(n, script).splitlines()
        }

    @contextmanager
    def expect_restarts(self, *names):
        before = self.list_containers()
        yield
        assert {name for name, _ in before.items() ^ self.list_containers().items()} == set(names)
