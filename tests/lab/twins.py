"""A project that runs twice: by `up` on two hosts, and by the real Compose on a third."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from pathlib import Path

from tests.lab.projects import Project

OBSERVE = """\
import io, json, subprocess, sys, tarfile
def docker(*words):
    return subprocess.run(("docker", *words), capture_output=True).stdout
def read_files(container, top):
    if not (data := docker("cp", f"{container}:{top}", "-")):
        return {}
    archive = tarfile.open(fileobj=io.BytesIO(data))
    # A file that a release keeps has two names, so the archive has its second mount as a hard link.
    def read(m):
        return archive.extractfile(m).read().decode() if m.isfile() or m.islnk() else m.linkname
    return {m.name: [m.mode & 0o100, read(m)] for m in archive.getmembers()}
ids = docker("ps", "-aq", "-f", f"label=com.docker.compose.project={sys.argv[1]}").decode().split()
print(json.dumps([
    {
        "service": c["Config"]["Labels"]["com.docker.compose.service"],
        "id": c["Id"],
        "started": c["State"]["StartedAt"],
        "state": [c["State"]["Status"], c["State"]["ExitCode"]],
        "environment": sorted(c["Config"]["Env"]),
        "command": c["Config"]["Cmd"],
        "mounts": sorted([m["Destination"], m["Type"], m["RW"]] for m in c["Mounts"]),
        "files": read_files(c["Id"], "/app"),
    }
    for c in (json.loads(docker("inspect", *ids)) if ids else ())
]))
"""


@dataclass
class Twins(Project):
    """The last host is the yardstick. `compare` runs both twins, and returns what happened to each
    service."""

    seen: dict = field(default_factory=dict)
    ignores_events: bool = False
    """Compose 2.26 recreates dependants that later versions leave alone. `up` does as those do."""

    @property
    def hosts(self):
        return "-H", ",".join(f"{self.user}@{host.address}" for host in self.bed.hosts[:-1])

    @property
    def twin_folder(self):
        return Path(f"/proc/{self.bed.hosts[-1].pid}/root/root/{self.name}")

    def write(self, files):
        """A text that begins with ``->`` makes a link, and None removes the file."""
        for name, text in files.items():
            for path in (self.folder / name, self.twin_folder / name):
                path.parent.mkdir(parents=True, exist_ok=True)
                if text is None or path.is_symlink():
                    path.unlink()
                if text and text.startswith("->"):
                    path.symlink_to(text[2:])
                elif text is not None:
                    path.write_text(text.replace("IMAGE", self.bed.image))

    def run_compose(self, words):
        script = f"cd /root/{self.name}; export BUILDX_NO_DEFAULT_ATTESTATIONS=1; docker compose {words}"
        # As `up` does, wait for the services that end at once.
        self.bed.do(self.bed.hosts[-1].name, f"{script}; docker ps -qf label=ends | xargs -r docker wait")

    def observe(self, hosts):
        """Return the distinct states of each service's containers, with what has happened to them."""
        found = {}
        for host in hosts:
            ran = host.run(("python3", "-c", OBSERVE, self.name))
            before, now = self.seen.get(host.name, {}), {}
            for container in json.loads(ran.stdout):
                service, key, started = map(container.pop, ("service", "id", "started"))
                now[key] = started
                event = "created" if key not in before else "restarted" if before[key] != started else ""
                if (state := container | {"event": event}) not in found.setdefault(service, []):
                    found[service].append(state)
            self.seen[host.name] = now
        return found

    def compare(self, *words, compose="up -d --build", recreates=()):
        """``recreates`` are the services whose mounted files have changed: Compose leaves those alone."""
        self.run_compose(compose)
        self.last = self.up(*words).ok()
        ours, theirs = self.observe(self.bed.hosts[:-1]), self.observe(self.bed.hosts[-1:])
        for service in recreates:
            theirs[service][0]["event"] = "created"
        for service in ours.keys() & theirs.keys() if self.ignores_events else ():
            theirs[service][0]["event"] = ours[service][0]["event"]
        differences = [
            f"{name}: up has {ours.get(name)}, and Compose has {theirs.get(name)}"
            for name in {*ours, *theirs}
            if ours.get(name) != theirs.get(name)
        ]
        assert not differences, "\n".join(differences)
        return {service: found[0]["event"] for service, found in ours.items() if found[0]["event"]}
