"""Random histories of a project, and the two promises that must hold after each of their events.

1. What `up` did not write, and each upload, still exists on its host, unless a command has named it.
2. A service with data starts with all of it, and only once, unless a command has said otherwise.

As a program, it prints the kinds of loss that some seeds find.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import random
import re
import shutil
import sys
import tempfile
from pathlib import Path

from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.hosts import Host

from overweave.core.errors import FleetError, OverweaveError, Refused

MOUNTS = ("data:/data", "other:/data", "/mnt/pg:/data", "./pg:/data", "")
"""Of the database. Without one, its image gives it an anonymous volume."""
ROLES = {"db": "db", "pg": "db", "web": "web"}
WEIGHTS = {
    "run_up": 14,
    "write_row": 5,
    "run_down": 1,
    "prune_copies": 1,
    "change_checkout": 4,
    "change_project": 1,
    "restore_backup": 2,
    "lose_data": 1,
    "take_host_away": 1,
}
if not tool.IS_RELEASE:
    WEIGHTS |= {"run_drain": 2, "run_rollback": 2, "run_fail_over": 2}
ADOPTED_TIME = 1
OPTION = re.compile(r"-> `((?:--(?:move-data|use-data|start-empty) \w+ ?)+)`")


def write_project(folder, service="db", mount=MOUNTS[0], **more):
    services = {
        service: {"image": "db-volume", "volumes": [mount] if mount else [], **more},
        "web": {"image": "web", "volumes": ["./www:/www"]},
    }
    (folder / "www").mkdir(parents=True, exist_ok=True)
    (folder / "compose.yaml").write_text(
        json.dumps({"services": services, "volumes": {"data": None, "other": None}})
    )


def is_twin(one, other):
    return one is not other and one.mounts[0]["Source"] == other.mounts[0]["Source"]


class History:
    """``rows`` has, by role and host, the rows of each instance that counts. ``broken`` has the broken
    promises."""

    def __init__(self, hosts, folder, seed):
        self.hosts, self.folder, self.random = hosts, folder / "shop", random.Random(seed)
        self.log, self.broken, self.numbers = [], [], itertools.count()
        self.precious = {host.name: {} for host in hosts}
        self.rows, self.twins, self.waived = {"db": {}, "web": {}}, {}, set()
        self.away, self.is_settled, self.last_command, self.cut_step = None, False, "", None
        self.awaits_adoption, self.has_lost_data, self.skipped = False, False, []
        self.service, self.mount = "db", self.random.choice(MOUNTS)
        for host in hosts:
            host.wipe()
            host.engine.on_start = lambda container, host=host: self.examine_start(host, container)
        write_project(self.folder, self.service, self.mount)
        (self.folder / "www/index.html").write_text("code")
        (self.folder / f"www/upload-{next(self.numbers)}").write_text("upload 0")
        if self.random.random() < 0.4:
            self.start_by_hand()

    @property
    def present(self):
        return [host for host in self.hosts if host is not self.away]

    def run_events(self, count):
        for name in self.random.choices(list(WEIGHTS), list(WEIGHTS.values()), k=count):
            getattr(self, name)()
            self.examine_files()
            if self.broken and not tool.IS_RELEASE:
                break

    # The promises.

    def examine_files(self, *, is_allowed=lambda host, path: False):
        for host in self.hosts:
            files = host.read_files()
            texts, precious = set(files.values()), self.precious[host.name]
            for text in precious.keys() - texts:
                if not is_allowed(host, path := precious.pop(text)):
                    self.broken.append(f"lost {text} at {host.name}:{path}")
            precious |= {
                text: path for path, text in files.items() if text in precious or text.startswith("upload")
            }

    def read_rows(self, host, container):
        files = host.read_files(*(mount["Source"] for mount in container.mounts))
        # A file that `up` has shipped from the checkout has the same text as the adopted one.
        own = (
            text for path, text in files.items() if host.engine.locate(path).stat().st_mtime == ADOPTED_TIME
        )
        return {*own, *(text for text in files.values() if text.startswith("row"))}

    def list_running(self, role):
        found = ((host, c) for host in self.present for c in host.engine.containers if c.is_running)
        return [(host, container) for host, container in found if ROLES[container.service] == role]

    def examine_start(self, host, container):
        role, found = ROLES[container.service], self.read_rows(host, container)
        known = {name: rows for name, rows in self.rows[role].items() if rows}
        others = [at.name for at, other in self.list_running(role) if other is not container]
        if known and role not in self.waived:
            sources = (
                [host.name]
                if host.name in self.rows[role]
                else [name for name in known if name not in others]
            )
            source = next((name for name in sources if self.rows[role][name] <= found), None)
            if not source:
                self.broken.append(f"started {role} on {host.name} with {found}, and it had {known}")
            elif any(at is host and is_twin(c, container) for at, c in self.list_running(role)):
                self.broken.append(f"started {role} twice on {host.name}")
            elif source != host.name:
                self.twins[role] = {source, host.name}
        self.rows[role][host.name] = found
        if role == "db":
            self.write_row(host, container)

    # What containers and operators do.

    def put_file(self, host, path, kind):
        text = f"{kind} {next(self.numbers)}"
        file = host.engine.locate(f"{path}/{text.replace(' ', '-')}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        self.precious[host.name][text] = path
        return text

    def write_row(self, host=None, container=None):
        if not host and (running := self.list_running(self.random.choice(("db", "web")))):
            host, container = self.random.choice(running)
        if host:
            role = ROLES[container.service]
            row = self.put_file(host, container.mounts[0]["Source"], "row")
            self.log.append(f"{container.service} writes {row} on {host.name}")
            if host.name in self.rows[role]:
                self.rows[role][host.name].add(row)
                if host.name in self.twins.get(role, ()):
                    for other in self.twins.pop(role) - {host.name}:
                        self.rows[role].pop(other, None)

    def start_by_hand(self):
        """Run the project with Compose on a host, let it write, and copy its folder to this machine."""
        host = self.random.choice(self.hosts)
        self.log.append(f"the project runs by hand on {host.name}")
        shutil.copytree(self.folder, there := host.engine.locate("/srv/shop"))
        (there / ".env").write_text("COMPOSE_PROJECT_NAME=shop\nCOMPOSE_FILE=compose.yaml\n")
        for words in (("pull", "db-volume"), ("pull", "web"), ("compose", "up", "db", "web")):
            host.engine.run("/srv/shop", *words)
        for folder in (there, self.folder):
            (folder / "www/app.sqlite").write_text("adopted 0")
        os.utime(there / "www/app.sqlite", (ADOPTED_TIME, ADOPTED_TIME))
        self.awaits_adoption = True
        self.precious[host.name]["adopted 0"] = "/srv/shop/www"
        self.rows["web"][host.name].add("adopted 0")

    def change_checkout(self):
        www, change = (
            self.folder / "www",
            self.random.choice(("code", "upload", "other checkout", "test data")),
        )
        self.log.append(f"checkout: {change}")
        if change == "code" and not self.awaits_adoption:
            (www / "index.html").write_text(f"code {next(self.numbers)}")
        elif change == "upload":
            (www / f"upload-{(number := next(self.numbers))}").write_text(f"upload {number}")
        elif change == "other checkout":
            for path in www.glob("upload*"):
                path.unlink()
        else:
            (www / "app.sqlite").write_text(f"test {next(self.numbers)}")

    def change_project(self):
        if self.random.random() < 0.3:
            self.service = "pg" if self.service == "db" else "db"
        elif self.is_settled:
            self.mount = self.random.choice(MOUNTS)
        self.log.append(f"project: {self.service} mounts {self.mount!r}")
        write_project(self.folder, self.service, self.mount)

    def create_place(self, host):
        """Return the path that the database would have on a host; "" if an operator would not know it."""
        source = self.mount.partition(":")[0]
        if source in ("data", "other"):
            return host.engine.create_volume(f"shop_{source}")["Source"]
        return source if source == "/mnt/pg" else ""

    def restore_backup(self):
        """Restore a backup on a host, often on that of the last run."""
        named = [host for host in self.present if f"={host.name}" in self.last_command]
        host = self.random.choice(named or self.present)
        if path := self.create_place(host):
            self.log.append(f"a backup is restored to {host.name}:{path}")
            self.put_file(host, path, "restored")
            # Nobody can tell an older backup from the data, once it lies in the place that is in use.
            self.waived |= {"db"} if self.has_lost_data else set()

    def move_by_hand(self, target):
        """Finish an interrupted move of the database by hand, and run `up` without the option."""
        found = (
            (host, c) for host in self.present for c in host.engine.containers if c.service == self.service
        )
        stopped = [
            (host, c.mounts[0]["Source"]) for host, c in found if host is not target and not c.is_running
        ]
        if len(stopped) != 1 or not (path := self.create_place(target)):
            return
        ((source, old),) = stopped
        self.log.append(f"{source.name}:{old} is moved by hand to {target.name}:{path}")
        shutil.copytree(source.engine.locate(old), target.engine.locate(path), dirs_exist_ok=True)
        self.put_file(target, path, "restored")
        source.do(f"find {old} -mindepth 1 -delete")
        self.examine_files(is_allowed=lambda at, path: at is source)
        self.has_lost_data = True
        self.run_up(f"--place={self.service}={target.name}")

    def lose_data(self):
        """Reinstall a host, or remove the database's container with its volume or the files in it."""
        if not self.is_settled or self.away or not (running := self.list_running("db")):
            return
        (host, container), kind = self.random.choice(running), self.random.choice(("host", "place", "files"))
        self.log.append(f"{host.name} loses: {kind}")
        (mount,) = container.mounts
        container.is_running, self.is_settled, self.has_lost_data = False, False, True
        if kind == "host":
            host.wipe()
        elif kind == "place" and mount["Type"] == "volume":
            host.engine.remove_containers([container.id])
            with contextlib.suppress(Exception):
                host.engine.remove_volume(mount["Name"])
        else:
            host.do(f"find {mount['Source']} -mindepth 1 -delete")
        self.examine_files(is_allowed=lambda at, path: at is host)

    def take_host_away(self):
        if self.away or self.is_settled:
            self.away, self.is_settled = None if self.away else self.random.choice(self.hosts), False
            self.log.append(f"away: {self.away and self.away.name}")

    # Commands.

    def run_steps(self, steps):
        """Run a command's steps, and now and then interrupt them. Return whether all have run."""
        cut, fails = None, self.random.random() < 0.05
        if steps and self.random.random() < 0.35:
            copies = [index for index, step in enumerate(steps) if str(step).startswith("copy and verify")]
            index = self.random.choice(copies if copies and self.random.random() < 0.4 else range(len(steps)))
            cut = index, self.random.randrange(6)
        self.cut_step = steps[cut[0]] if cut else None
        for host in self.hosts:
            host.engine.fails_to_start, host.kills_programs = fails, self.random.random() < 0.3
        try:
            tool.run_steps(self.present, steps, cut)
        except OverweaveError as e:
            self.log.append(
                f"    ends at {cut and steps[cut[0]].host} {cut and steps[cut[0]]} {cut}: {e.message}"
            )
            if e.message != "interrupted" and not fails and not tool.IS_RELEASE:
                self.broken.append(f"a step has failed: {e}")
            return False
        return True

    def choose_command(self):
        if self.random.random() < 0.2:
            return self.last_command.replace("--start-empty", "--use-data")
        names, words = [host.name for host in self.present], []
        for service, chance in ((self.service, 0.6), ("web", 0.2)):
            if self.random.random() < chance:
                count = 2 if self.random.random() < 0.1 else 1
                words.append(f"--place={service}={','.join(self.random.sample(names, count))}")
        chances = {"--move-data": 0.5, "--leave-data": 0.05, "--remove-orphans": 0.3}
        if not tool.IS_RELEASE:
            chances |= dict.fromkeys(("--replace-files=www", "--delete-files=www"), 0.05)
            chances |= dict.fromkeys((f"--use-data={self.service}", f"--start-empty={self.service}"), 0.05)
        return " ".join(
            [*words, *(option for option, chance in chances.items() if self.random.random() < chance)]
        )

    def plan_up(self, command):
        """Return the steps of `up`, or else its refusal."""
        self.log.append(f"up {command}")
        try:
            return tool.plan_words(self.present, self.folder, command, away=self.skipped).plan.steps
        except OverweaveError as e:
            self.log.append(f"    refused: {e}")
            return e

    def run_up(self, command=""):
        steps = self.plan_up(command := command or self.choose_command())
        if isinstance(steps, OverweaveError):
            ways = [OPTION.findall(str(failure)) for failure in getattr(steps, "failures", [steps])]
            if not all(ways) or self.random.random() < 0.3:
                return
            command += "".join(" " + re.sub(r" (?!-)", "=", self.random.choice(found)) for found in ways)
            if isinstance(steps := self.plan_up(command), OverweaveError):
                self.broken.append("the options of the refusal are refused")
                return
        self.last_command = command
        placed = re.findall(r"--place=(\w+)", command) or ROLES
        self.waived |= {ROLES[name] for name in re.findall(r"--(?:use-data|start-empty)=(\w+)", command)}
        self.waived |= {ROLES[name] for name in placed if "--leave-data" in command}
        self.waived |= {"web"} if "--replace-files" in command or "--delete-files" in command else set()
        # A service without data may start on several hosts.
        self.waived |= {role for role, rows in self.rows.items() if not any(rows.values()) and "," in command}
        self.is_settled = self.run_steps(steps)
        if self.is_settled:
            self.examine_result(command)
        elif self.cut_step and "copy and verify" in str(self.cut_step) and self.random.random() < 0.4:
            self.move_by_hand(next(host for host in self.hosts if host.name == self.cut_step.host))

    def examine_result(self, command):
        self.waived, self.twins, self.awaits_adoption, self.has_lost_data = set(), {}, False, False
        for role, service in (("db", self.service), ("web", "web")):
            running = [(host, c) for host, c in self.list_running(role) if c.service == service]
            self.rows[role] = {host.name: self.read_rows(host, container) for host, container in running}
            if not running:
                self.broken.append(f"{service} does not run")
        code = (self.folder / "www/index.html").read_text()
        for host, container in self.list_running("web"):
            if code not in host.read_files(container.mounts[0]["Source"]).values():
                self.broken.append(f"the code has not arrived on {host.name}")
        if not tool.IS_RELEASE and (again := self.plan_up(command)):
            self.broken.append(
                f"a second run has more to do: "
                f"{again if isinstance(again, Exception) else [*map(str, again)]}"
            )
        self.log.pop()

    def run_drain(self):
        host, moves = self.random.choice(self.present).name, self.random.random() < 0.8
        self.log.append(f"drain {host}, moving data: {moves}")
        self.run_from_releases(tool.iter_drain_plans(self.present, host, moves=moves))

    def run_fail_over(self):
        """Lose the database's host, start the services elsewhere with --skip-unreachable, and let it
        return."""
        if not self.is_settled or self.away or len(running := self.list_running("db")) != 1:
            return
        ((lost, old),) = running
        self.away, self.skipped, self.is_settled = lost, [lost.name], False
        self.log.append(f"{lost.name} is lost")
        target = self.random.choice(self.present).name
        self.run_up(f"--place={old.service}={target} --place=web={target} --leave-data")
        self.away, self.skipped, self.is_settled = None, [], False
        for service in tool.list_abandoned_services(self.hosts, lost.name):
            for container in [c for c in lost.engine.containers if c.service == service]:
                container.is_running = False
                lost.engine.remove_containers([container.id])
        if len({host for host, _ in self.list_running("db")}) > 1:
            self.broken.append(f"{lost.name} returns with its old database")

    def run_rollback(self):
        self.log.append("rollback")
        self.run_from_releases(tool.iter_rollback_plans(self.present))

    def run_from_releases(self, plans):
        """Run the plans of a task that needs no checkout, unless it refuses."""
        if not self.is_settled:
            return
        try:
            for planned in plans:
                self.is_settled = self.run_steps(planned.plan.steps)
                if not self.is_settled:
                    return
        except Refused as e:
            self.log.append(f"    refused: {e}")
            return
        except FleetError as e:
            if not all(isinstance(failure, Refused) for failure in e.failures):
                raise
            self.log.append(f"    refused: {e}")
            return
        self.twins = {}
        for role in self.rows:
            self.rows[role] = {host.name: self.read_rows(host, c) for host, c in self.list_running(role)}

    def run_down(self):
        if self.awaits_adoption:
            return  # Only its containers say where such a project's folder is.
        volumes = not self.away and self.random.random() < 0.2
        self.log.append(f"down, volumes: {volumes}")
        with contextlib.suppress(OverweaveError):
            self.run_steps(tool.list_down_steps(self.present, volumes=volumes))
        if volumes:
            self.waived, self.is_settled = {*self.rows}, False
            self.examine_files(is_allowed=lambda host, path: "/volumes/" in path or "/upload" in path)

    def prune_copies(self):
        if tool.IS_RELEASE:
            return
        from overweave.projects.data.listing import plan_pruning

        steps = plan_pruning(tool.list_data_rows(self.present)).steps
        self.log.append(f"prune {[(step.host, step.path) for step in steps]}")
        self.run_steps(steps)
        named = {(step.host, step.path) for step in steps}
        self.examine_files(
            is_allowed=lambda at, path: any(at.name == h and path.startswith(f"{p}/") for h, p in named)
        )
        texts = {text for host in self.hosts for text in host.read_files().values()}
        for role, found in self.rows.items():
            if self.is_settled and not all(rows <= texts for rows in found.values()):
                self.broken.append(f"pruning has taken rows of {role}")


def run_history(hosts, seed, events):
    with tempfile.TemporaryDirectory() as folder:
        history = History(hosts, Path(folder), seed)
        history.run_events(events)
    return history


@contextlib.contextmanager
def open_hosts():
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(Host(name))) for name in "abc"]


if __name__ == "__main__":
    with open_hosts() as all_hosts:
        for number in range(int(sys.argv[1])):
            print(
                *(f"seed {number}: {line}\n" for line in run_history(all_hosts, number, 30).broken),
                sep="",
                end="",
            )
