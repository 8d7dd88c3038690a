"""Random histories of two projects. promises.py and clients.py have what must hold throughout, and each event
here says what must hold after it."""

from __future__ import annotations

import contextlib
import os
import random
import re
import shutil
import tempfile
from pathlib import Path

from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.checkout import (
    HIDING_CHANGES,
    MOUNTS,
    NETWORK,
    Checkout,
    write_backup,
    write_blog,
)
from tests.kernel.project_fleet.clients import Clients
from tests.kernel.project_fleet.compose_files import DockerError
from tests.kernel.project_fleet.hosts import Host
from tests.kernel.project_fleet.networks import KINDS, Overlay
from tests.kernel.project_fleet.operator import (
    CARE,
    CUT,
    DONE,
    FAILED,
    REFUSED,
    Operator,
)
from tests.kernel.project_fleet.promises import ADOPTED_TIME, ROLES
from tests.kernel.project_fleet.remedies import list_remedies

from overweave.core.compose import ComposeSource
from overweave.core.errors import OverweaveError

WEIGHTS = {
    "run_up": 7,
    "release_version": 7,
    "run_rollback": 6,
    "run_drain": 3,
    "update_blog": 1,
    "follow_check": 3,
    "write_some_row": 3,
    "change_checkout": 2,
    "change_project": 2,
    "prune_images": 1,
    "restore_backup": 1,
    "lose_data": 1,
    "take_host_away": 1,
    "run_down": 1,
    "prune_copies": 1,
    "run_fail_over": 2,
    "run_restart": 1,
    "crash_container": 2,
    "recreate_by_hand": 2,
    "run_by_hand": 2,
    "restart_engine": 1,
    "hide_data": 3,
    "share_data": 2,
    "lose_host_during_move": 2,
}
STATELESS = ("api", "blog")
API_IS_BACK = r"shop is back at release|api\b.* has gone back to release"


def locate_path(container, path):
    """Return the host's path for one in a container; a missing one if nothing is mounted there."""
    around = (mount for mount in container.mounts if f"{path}/".startswith(f"{mount['Destination']}/"))
    mount = max(around, key=lambda mount: len(mount["Destination"]), default=None)
    return mount["Source"] + path.removeprefix(mount["Destination"]) if mount else "/srv/nothing"


class History(Operator):
    """``rejected`` has the versions of the api that were rolled back, and ``drained`` the hosts that the
    operator has tried to drain. After a rollback of one service or to a number, the history
    ``has_left_line``: a version that was rolled back in one release may then rightly be part of another."""

    weights = WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder / "shop", random.Random(seed))
        self.awaits_adoption = self.has_lost_data = False
        self.last_command, self.rejected, self.drained = ["up"], set(), []
        self.has_left_line = False
        self.log.append(f"network: {(kind := [*KINDS][seed % len(KINDS)])}")
        self.network = KINDS[kind](NETWORK).add_hosts(hosts)
        self.clients = Clients(self.broken, self.network)
        self.checkout = Checkout(self.folder, self.random.choice(MOUNTS))
        self.checkout.write()
        write_blog(folder / "blog", 0)
        (self.folder / "www/index.html").write_text("code")
        (self.folder / f"www/upload-{next(self.numbers)}").write_text("upload 0")

    def begin(self):
        if self.random.random() < 0.3:
            self.start_by_hand()
        self.run_up()

    def run_events(self, count):
        self.play(*self.random.choices(list(self.weights), list(self.weights.values()), k=count))

    def play(self, *events):
        for name in events:
            if self.broken:
                break
            getattr(self, name)()
            self.examine_files()
            self.clients.settle()

    # What containers and operators do by hand.

    def write_some_row(self):
        if running := self.list_running(self.random.choice(("db", "web"))):
            self.write_row(*self.random.choice(running))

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

    def choose_running(self, services):
        """Return a list of at most one running container of these services, with its host."""
        running = [found for service in services for found in self.list_running(service)]
        return self.random.sample(running, min(1, len(running)))

    def crash_container(self):
        """Let a container crash, which Docker then starts again. As a client, it forgets all addresses."""
        for host, container in self.choose_running((*STATELESS, "reader")):
            self.log.append(f"{container.name} on {host.name} crashes")
            host.engine.restart_container(container)

    def recreate_by_hand(self):
        """Recreate a container with Compose, which drops its pin."""
        for host, container in self.choose_running((*STATELESS, "reader")):
            self.log.append(f"{container.name} on {host.name} is recreated by hand")
            host.engine.recreate_container(container)

    def run_by_hand(self):
        """Start a container of no project in the network."""
        host, name = self.random.choice(self.present), f"stranger-{next(self.numbers)}"
        self.log.append(f"{name} is started on {host.name}")
        host.engine.run("/", "run", "--detach", f"--name={name}", f"--network={NETWORK}", "busybox")

    def restart_engine(self):
        """Restart a host's containers in any order. A swarm elects another leader meanwhile."""
        if not self.is_settled:
            return
        host = self.random.choice(self.present)
        running = [container for container in host.engine.containers if container.is_running]
        self.random.shuffle(running)
        self.log.append(f"the engine of {host.name} restarts {[container.name for container in running]}")
        host.engine.stop_all()
        if isinstance(self.network, Overlay):
            self.network.change_leader()
        for container in running:
            # A holder may find its address taken.
            with contextlib.suppress(DockerError):
                host.engine.start_container(container)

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
        """Rename the database or its volume, and often deploy that and take it back."""
        checkout = self.checkout
        if self.random.random() < 0.5:
            checkout.service = "pg" if checkout.service == "db" else "db"
        elif self.is_settled:
            checkout.mount = self.random.choice(MOUNTS)
        self.log.append(f"project: {checkout.service} mounts {checkout.mount!r}")
        checkout.write()
        if self.random.random() < 0.6:
            self.run_up(["up"])
            self.run_rollback()

    def find_database(self):
        """Return the host and the container of the only database, if all is in order."""
        running = self.list_running("db") if self.is_settled and not self.away else []
        is_current = len(running) == 1 and running[0][1].service == self.checkout.service
        return running[0] if is_current else (None, None)

    def hide_data(self):
        """Deploy a change after which the database may not find its rows, and answer no refusal."""
        host, container = self.find_database()
        if not host:
            return
        self.checkout.hiding = self.random.choice(HIDING_CHANGES)
        self.log.append(f"the database gets another {self.checkout.hiding}")
        rows = {"/data": self.put_file(host, source := container.mounts[0]["Source"], "row")}
        rows["/data/inner"] = self.put_file(host, f"{source}/inner", "row")
        self.checkout.write()
        ending = self._run_once(["up"], cuts=0)
        self.checkout.hiding = ""
        self.checkout.write()
        for at, found in self.list_running("db"):
            for path, row in rows.items():
                if row not in at.read_files(locate_path(found, path)).values():
                    self.broken.append(f"the database no longer sees {row} in {path}")
        if ending != REFUSED:
            self.is_settled = False
            self.run_up(["up"])

    def share_data(self):
        """Let another project read the database's place during a move or a drain."""
        (host, container), source = self.find_database(), self.checkout.mount.partition(":")[0]
        if not host or source in ("", "./pg") or container.mounts[0]["Source"] != self.create_place(host):
            return
        write_backup(self.folder.with_name("bak"), source)
        if self._run_once(["up", "--project", "bak", f"--place=backup={host.name}"], cuts=0) != DONE:
            return
        other = self.random.choice([at for at in self.hosts if at is not host])
        move = ["up", f"--place={container.service}={other.name}"]
        words = [*self.random.choice((move, ["drain", host.name])), "--move-data"]
        self.drained += [host.name] * (words[0] == "drain")
        if (ending := self._run_once(words, cuts=0)) == DONE:
            self.examine_success(was_settled=True)
        self.is_settled &= ending in (DONE, REFUSED)
        if (hosts := [at for at, _ in self.list_running("backup")]) != [
            at for at, _ in self.list_running("db")
        ]:
            self.broken.append(f"the backup on {[at.name for at in hosts]} has lost the database")
        tool.run_steps(self.hosts, tool.list_down_steps(self.hosts, volumes=True, spared=["shop", "blog"]))

    def prune_images(self):
        """Run `docker system prune -af` on all hosts."""
        if self.is_settled:
            self.log.append("the hosts are pruned")
            for host in self.present:
                host.engine.prune()

    def create_place(self, host):
        """Return the path that the database would have on a host; "" if an operator would not know it."""
        source = self.checkout.mount.partition(":")[0]
        if source in ("data", "other"):
            return host.engine.create_volume(f"shop_{source}")["Source"]
        return source if source.startswith("/") else ""

    def restore_backup(self):
        """Restore a backup on a host, often on that of the last run."""
        named = [host for host in self.present if f"={host.name}" in " ".join(self.last_command)]
        host = self.random.choice(named or self.present)
        if path := self.create_place(host):
            self.log.append(f"a backup is restored to {host.name}:{path}")
            self.put_file(host, path, "restored")
            # Nobody can tell an older backup from the data, once it lies in the place that is in use.
            self.waived |= {"db"} if self.has_lost_data else set()

    def move_by_hand(self, target):
        """Finish an interrupted move of the database by hand, and run `up` without the option."""
        found = (
            (host, c)
            for host in self.present
            for c in host.engine.containers
            if c.service == self.checkout.service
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
        self.run_up(["up", f"--place={self.checkout.service}={target.name}"])

    def lose_data(self):
        """Reinstall a host, or remove the database's container with its volume or the files in it."""
        if not self.is_settled or self.away or not (running := self.list_running("db")):
            return
        (host, container), kind = self.random.choice(running), self.random.choice(("host", "place", "files"))
        self.log.append(f"{host.name} loses: {kind}")
        (mount,) = container.mounts
        container.is_running, self.is_settled, self.has_lost_data = False, False, True
        if kind == "host":
            self.reinstall_host(host)
        elif kind == "place" and mount["Type"] == "volume" and "Mountpoint" not in mount:
            host.engine.remove_containers([container.id])
            with contextlib.suppress(Exception):
                host.engine.remove_volume(mount["Name"])
        else:
            host.do(f"find {mount['Source']} -mindepth 1 -delete")
        self.examine_files(is_allowed=lambda at, path: at is host)

    def reinstall_host(self, host):
        host.wipe()
        self.network.add_hosts([host])

    def take_host_away(self):
        if self.away or self.is_settled:
            self.away, self.is_settled = None if self.away else self.random.choice(self.hosts), False
            self.skips = self.random.random() < 0.6
            self.log.append(f"away: {self.away and self.away.name}, skipped: {self.skips}")

    # Commands.

    def run_change(self, words, cuts=0.3, care=CARE):
        """Type a command for the shop with its remedies, and examine what has come of it."""
        was_settled, former = self.is_settled, self.list_versions("api")
        ending = self.type_command(words, cuts, care)
        if ending != REFUSED and self.task == "rollback" and {"api", "--to"} & {*self.typed}:
            self.has_left_line = True
        if ending != REFUSED and self.task == "up":
            self.rejected.discard(self.checkout.version)
        if ending == DONE and "blog" in self.typed:
            return ending
        if ending == DONE:
            self.examine_success(was_settled)
        elif ending != REFUSED:
            self.is_settled = False
        if ending == FAILED and was_settled and re.search(API_IS_BACK, str(self.error)):
            apis = [container for _, container in self.list_running("api")]
            if self.list_versions("api") != former or any(api.health != "healthy" for api in apis):
                self.broken.append(f"the undo has left the api at {self.list_versions('api')}, not {former}")
        has_failed_undo = ending == FAILED and "could not be returned" in str(self.error)
        if has_failed_undo and was_settled and not re.search("does not start|has ended", str(self.error)):
            self.broken.append(f"the undo has failed: {self.error}")
        return ending

    def explains(self, finding):
        """Return whether `check` is right to say something of a shop that is in order."""
        return self.clients.explains(finding)

    def examine_success(self, was_settled):
        names_service = "--force-recreate" in self.typed or {*ROLES, "api"} & {*self.typed[1:2]}
        is_whole_up = self.task == "up" and not names_service
        findings = [] if self.away else tool.list_findings(self.open_session())
        checks = {f.check for f in findings if "shop" in f.seen and not self.explains(f)}
        self.is_settled = not self.away and not checks and (was_settled or is_whole_up)
        if self.is_settled or is_whole_up:
            self.accept_running()
            self.awaits_adoption = self.has_lost_data = False
        if is_whole_up and not self.away:
            self.examine_up()
        if was_settled and not self.away and checks - {"placement.unhealthy"}:
            self.broken.append(f"{self.task} has succeeded, and `check` finds {checks}")

    def examine_up(self):
        for service in (self.checkout.service, "web", "api"):
            if not any(c.service == service for _, c in self.list_running(ROLES.get(service, service))):
                self.broken.append(f"{service} does not run")
        code = (self.folder / "www/index.html").read_text()
        for host, container in self.list_running("web"):
            if code not in host.read_files(container.mounts[0]["Source"]).values():
                self.broken.append(f"the code has not arrived on {host.name}")
        again = tool.run_command(self.open_session(), ComposeSource(self.folder), self.typed, dry_run=True)
        if again.plan:
            self.broken.append(f"a second run has more to do: {[*map(str, again.plan.steps)]}")

    def choose_up(self):
        if self.random.random() < 0.2:
            return [word.replace("--start-empty", "--use-data") for word in self.last_command]
        names, words, db = [host.name for host in self.present], ["up"], self.checkout.service
        for service, chance in ((db, 0.6), ("web", 0.2), ("api", 0.3)):
            if self.random.random() < chance:
                count = 2 if self.random.random() < (0.4 if service == "api" else 0.1) else 1
                words.append(f"--place={service}={','.join(self.random.sample(names, count))}")
        chances = {"--move-data": 0.5, "--leave-data": 0.05, "--remove-orphans": 0.3}
        chances |= dict.fromkeys(("--replace-files=www", "--delete-files=www"), 0.05)
        chances |= dict.fromkeys((f"--use-data={db}", f"--start-empty={db}"), 0.05)
        return [*words, *(option for option, chance in chances.items() if self.random.random() < chance)]

    def run_up(self, words=None):
        self.last_command = words or self.choose_up()
        ending = self.run_change(self.last_command)
        if ending == CUT and "copy and verify" in str(self.cut_step) and self.random.random() < 0.3:
            self.move_by_hand(next(host for host in self.hosts if host.name == self.cut_step.host))

    def release_version(self):
        """Deploy a new version, which may fail, of the whole shop or of one service."""
        checkout = self.checkout
        checkout.version += 1
        checkout.db_version += self.random.random() < 0.3
        checkout.fault = self.random.choices(("", "api", "migrate"), (6, 2, 1))[0]
        checkout.write()
        self.log.append(
            f"version {checkout.version}, database {checkout.db_version}, fault {checkout.fault!r}"
        )
        is_partial = self.is_settled and self.random.random() < 0.3
        self.run_change(["up", *[self.random.choice(("api", "web"))] * is_partial], cuts=0.2)
        if checkout.fault:
            checkout.fault, checkout.version = "", checkout.version + 1
            checkout.write()

    def update_blog(self):
        """Deploy the second project, which must leave the shop alone."""
        if self.away:
            return
        write_blog(self.folder.with_name("blog"), next(self.numbers))
        before = self.list_ids(ROLES.keys() | {"api"})
        place = f"--place=blog={self.random.choice(self.hosts).name}"
        self.type_command(["up", "--project", "blog", place], cuts=0)
        if "blog" in self.typed and self.task == "up" and self.list_ids(ROLES.keys() | {"api"}) != before:
            self.broken.append("an update of the blog has touched the shop")
        self.is_settled &= self.task == "up" and "blog" in self.typed

    def list_ids(self, services):
        containers = (container for host in self.hosts for container in host.engine.containers)
        return {(c.id, c.is_running) for c in containers if c.service in services}

    def run_rollback(self):
        was_settled, before, blog = self.is_settled, self.list_versions("api"), self.list_ids(["blog"])
        words = ["rollback", *["api"] * (self.random.random() < 0.15)]
        if self.run_change(words, cuts=0.2) != DONE or self.task != "rollback" or self.away:
            return
        after = self.list_versions("api")
        if after & self.rejected and after != before and not self.has_left_line:
            self.broken.append(f"a rollback has brought back {after}, which was rolled back")
        if self.list_ids(["blog"]) != blog:
            self.broken.append("a rollback of the shop has touched the blog")
        self.rejected |= before - after if was_settled else set()
        if before != after and self.random.random() < 0.5:
            # The attempt at a fix is no better.
            self.release_version()
            self.run_rollback()

    def run_drain(self):
        """Drain a host, or undo the last drain. No service changes its version by that."""
        undoes = bool(self.drained) and self.random.random() < 0.7
        name = self.drained.pop() if undoes else self.random.choice(self.present).name
        self.drained += [] if undoes else [name]
        words = ["drain", name, *["--undo"] * undoes, *["--move-data"] * (self.random.random() < 0.7)]
        was_settled, before = self.is_settled, [*map(self.list_versions, ("db", *STATELESS))]
        if self.run_change(words) != DONE or self.task != "drain" or not was_settled:
            return
        if (after := [*map(self.list_versions, ("db", *STATELESS))]) != before:
            self.broken.append(f"a drain has changed versions from {before} to {after}")
        host = next(host for host in self.hosts if host.name == name)
        staying = [c.service for c in host.engine.containers if c.is_running and c.service in STATELESS]
        if staying and not undoes:
            self.broken.append(f"a drain has left {staying} on {name}")

    def follow_check(self):
        """Type one of the commands that `check` prints for a change that is half done."""
        findings = [] if self.away else tool.list_findings(self.open_session())
        unfinished = [finding for finding in findings if finding.check == "placement.unfinished"]
        if unfinished and (ways := list_remedies(unfinished[0].fix)):
            self.log.append(f"check: {unfinished[0].seen}")
            words = self.random.choice(ways)
            has_succeeded = self.run_change(words, cuts=0) == DONE and self.typed == words
            remaining = [finding.seen for finding in tool.list_findings(self.open_session())]
            if has_succeeded and unfinished[0].seen in remaining:
                self.broken.append("the advice of `check` has not helped")

    def lose_host_during_move(self):
        """Lose the source or the target at any step of the database's move, and go on without it."""
        source, container = self.find_database()
        if not source:
            return
        target = self.random.choice([host for host in self.hosts if host is not source])
        lost = self.dying = self.random.choice((source, source, target))
        move = ["up", f"--place={container.service}={target.name}", "--move-data"]
        ending = self.run_change(move, cuts=1, care=1)
        self.dying = None
        if ending != CUT:
            return
        self.log.append(f"{lost.name} has died during the move")
        if [*self.rows["db"]] != [lost.name]:
            self.go_on_without(lost, container.service)
        elif not self.fail_over(lost, container.service):
            self.broken.append(f"the database can't fail over from {lost.name}, which has its data")

    def go_on_without(self, host, service):
        """Deploy or try a fail-over while that host of an unfinished move is down which lacks the latest
        rows, and deploy once it is back."""
        self.away, self.skips = host, True
        was_running = self.list_running("db")
        fail_over = self.prepare_fail_over(host, service, self.random.choice(self.present))
        words = self.random.choice((["up"], [*fail_over, "--restore=cat > backup"]))
        # Between the handover and the start, nobody can tell whether the lost host has written.
        has_container = any(c.service == service for at in self.present for c in at.engine.containers)
        self.run_change(words if has_container else ["up"], cuts=0, care=1)
        if was_running and not self.list_running("db"):
            self.broken.append(f"{self.task} without {host.name} has stopped the database")
        self.away = None
        if self.run_change(["up"], cuts=0, care=1) != DONE:
            self.broken.append(f"the first remedies lead nowhere once {host.name} is back")

    def run_fail_over(self):
        if self.is_settled and len(running := self.list_running("db")) == 1:
            ((lost, container),) = running
            self.fail_over(lost, container.service)

    def prepare_fail_over(self, lost, service, target):
        """Write a backup whose text is its name, and return the command line without --restore."""
        name = f"backup-{next(self.numbers)}"
        (backup := self.folder.with_name(name)).write_text(name)
        return ["runbook.fail-over", lost.name, service, target.name, str(backup)]

    def fail_over(self, lost, service):
        """Lose the database's host, restore a backup elsewhere, and let the host return. Return whether the
        backup was restored."""
        self.away, self.skips, self.is_settled = lost, True, False
        target, before = self.random.choice(self.present), self.list_versions("api")
        self.log.append(f"{lost.name} is lost")
        self.clients.lose_host(lost.name, service)
        words = self.prepare_fail_over(lost, service, target)
        name = self.backup = Path(words[-1]).name
        self.waived = {"db"}
        if self.random.random() < 0.3:
            self.type_command([*words, "--restore=false"], cuts=0)
            if self.task == words[0] and self.list_running("db"):
                self.broken.append("a database runs after its restore has failed")
        for cuts in (0.4, 0):
            if (ending := self.type_command([*words, f"--restore=cat > {name}"], cuts)) in (DONE, REFUSED):
                break
        # A cut may come after the last record.
        was_done = ending == REFUSED and f"has failed over to {target.name} already" in str(self.error)
        is_done = (ending == DONE or was_done) and self.task == words[0]
        if is_done and self.list_versions("api") != before:
            self.broken.append("the fail-over has changed the version of the api")
        self.backup, self.away = "", None
        self.clients.lose_host("")
        if is_done:
            self.rows["db"].pop(lost.name, None)
            self.type_command([tool.CATCH_UP], cuts=0)
            if [host for host, _ in self.list_running("db")] != [target]:
                self.broken.append(f"{lost.name} returns with its old database")
        return is_done

    def run_restart(self):
        if self.is_settled:
            self.log.append(f"restart {(service := self.random.choice(('api', 'web', 'reader')))}")
            with self.clients.watch(self.hosts, "shop"):
                tool.run_steps(self.hosts, tool.list_restart_steps(self.hosts, service))

    def run_down(self):
        if self.awaits_adoption:
            return  # Only its containers say where such a project's folder is.
        volumes, self.is_settled = not self.away and self.random.random() < 0.2, False
        self.log.append(f"down, volumes: {volumes}")
        with contextlib.suppress(OverweaveError):
            steps = tool.list_down_steps(
                self.present, volumes=volumes, spared=["blog", "bak"], has_all_hosts=not self.away
            )
            if self.run_plan(steps) and not self.away:
                self.clients.examine_down("shop", self.hosts)
        self.clients.forget("shop", keeps_pins=not volumes)
        if volumes:
            self.waived = {*self.rows}
            self.rejected.clear()
            self.examine_files(is_allowed=lambda host, path: "/volumes/" in path or "/upload" in path)


def run_history(hosts, seed, events, kind=History):
    with tempfile.TemporaryDirectory() as folder:
        history = kind(hosts, Path(folder), seed)
        history.begin()
        history.run_events(events)
    return history


@contextlib.contextmanager
def open_hosts():
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(contextlib.closing(Host(name))) for name in "abc"]
