"""Watches the hosts of a history, and notes each broken promise.

1. What `up` did not write, and each upload, still exists on its host, unless a command has named it. An
   upload that `up` has shipped may follow its service to another host.
2. A service with data starts with all of it, unless a command has said otherwise, and never beside another
   writer.
3. Only `up` runs a job, and only `rollback` starts a database on data that a newer version has changed. Each
   even version migrates the data, and the others only add rows.
4. No client reaches a database that fails over before it has its backup.
5. After the first printed remedy of each refusal, a service goes on with every row that is not lost for good.
6. No service stops twice in a change that succeeds, unless the plan says so.
"""

from __future__ import annotations

import itertools
import threading

from tests.kernel.project_fleet.disks import read_all_files

ROLES = {"db": "db", "pg": "db", "web": "web"}
"""The services with data."""
ADOPTED_TIME = 1
NOT_IN_USE = ("/.overweave-aside/", "/.overweave-unfinished/")
"""On a disk of its own, other copies lie inside the data's folder."""


def is_twin(one, other):
    return one is not other and one.mounts[0]["Source"] == other.mounts[0]["Source"]


def get_version(container):
    return int(container.config["environment"].get("VERSION", 0))


class Witness:
    """``rows`` has, by role and host, the rows of each instance that counts. The ``waived`` roles may start
    without them. ``task`` is the one that runs, and ``backup`` the text that a fail-over restores."""

    def __init__(self, hosts):
        self.hosts, self.away = hosts, None
        self.log, self.broken, self.numbers = [], [], itertools.count()
        self.precious = {host.name: {} for host in hosts}
        self.rows, self.twins, self.waived = {"db": {}, "web": {}}, {}, set()
        self.task, self.backup, self.db_versions = "up", "", {}
        self._last_rows = {}
        # Hosts work in parallel.
        self._lock = threading.Lock()
        for host in hosts:
            host.wipe()
            host.engine.on_start = lambda container, host=host: self.examine_start(host, container)

    @property
    def present(self):
        return [host for host in self.hosts if host is not self.away]

    def examine_files(self, *, is_allowed=lambda host, path: False):
        for host in self.hosts:
            files = read_all_files(host)
            texts, precious = set(files.values()), self.precious[host.name]
            for text in precious.keys() - texts:
                if not (is_allowed(host, path := precious.pop(text)) or self._has_followed(host, path, text)):
                    self.broken.append(f"lost {text} at {host.name}:{path}")
            precious |= {
                text: path for path, text in files.items() if text in precious or text.startswith("upload")
            }

    def _has_followed(self, host, path, text):
        is_mounted = any(path.startswith(m["Source"]) for c in host.engine.containers for m in c.mounts)
        is_elsewhere = any(read_all_files(other).get(path) == text for other in self.hosts)
        return (
            text.startswith("upload")
            and path.startswith("/srv/overweave/")
            and is_elsewhere
            and not is_mounted
        )

    def read_rows(self, host, container):
        files = host.read_files(*(mount["Source"] for mount in container.mounts))
        files = {path: text for path, text in files.items() if not any(name in path for name in NOT_IN_USE)}
        # A file that `up` has shipped from the checkout has the same text as the adopted one.
        own = (
            text for path, text in files.items() if host.engine.locate(path).stat().st_mtime == ADOPTED_TIME
        )
        return {*own, *(text for text in files.values() if text.startswith("row"))}

    def list_owed_rows(self):
        """Return, by role, the rows of each instance that counts and whose host still has them."""
        owed = {role: set() for role in self.rows.keys() - self.waived}
        for host in self.hosts:
            texts = {*read_all_files(host).values()}
            for role in owed:
                rows = self.rows[role].get(host.name, set())
                owed[role] |= rows if rows <= texts else set()
        return owed

    def examine_owed_rows(self, owed):
        for role, rows in owed.items():
            found = ((host, c) for host in self.hosts for c in host.engine.containers if c.is_running)
            seen = [self.read_rows(host, c) for host, c in found if ROLES.get(c.service) == role]
            if seen and (missing := rows.difference(*seen)):
                self.broken.append(f"after the first remedy, {role} goes on without {sorted(missing)}")

    def list_running(self, role):
        found = ((host, c) for host in self.present for c in host.engine.containers if c.is_running)
        return [(host, c) for host, c in found if ROLES.get(c.service, c.service) == role]

    def list_versions(self, role):
        return {get_version(container) for _, container in self.list_running(role)}

    def examine_start(self, host, container):
        with self._lock:
            if container.service == "migrate" and self.task != "up":
                self.broken.append(f"{self.task} has run the job")
            if container.service in ROLES and container.config["network_mode"] != "none":
                self._examine_data(host, container)
                if ROLES[container.service] == "db":
                    self._examine_database(host, container)

    def _examine_data(self, host, container):
        role, found = ROLES[container.service], self.read_rows(host, container)
        known = {name: rows for name, rows in self.rows[role].items() if rows}
        others = [at.name for at, other in self.list_running(role) if other is not container]
        if any(at is host and is_twin(c, container) for at, c in self.list_running(role)):
            self.broken.append(f"started {role} twice on {host.name}")
        elif known and role not in self.waived and not self._rejoins_other_service(host, container, found):
            sources = [host.name] if host.name in self.rows[role] else [n for n in known if n not in others]
            source = next((name for name in sources if self.rows[role][name] <= found), None)
            if not source:
                self.broken.append(f"started {role} on {host.name} with {found}, and it had {known}")
            elif source != host.name:
                self.twins[role] = {source, host.name}
        self.rows[role][host.name] = found

    def _rejoins_other_service(self, host, container, found):
        """Say whether a service returns with its own last row, beside the service that took its role.

        After `--start-empty`, the two are separate databases, and a release may hold both.
        """
        role = ROLES[container.service]
        replaced = {at.name for at, other in self.list_running(role) if other.service != container.service}
        is_other_whole = bool(replaced) and replaced <= self.rows[role].keys()
        return is_other_whole and self._last_rows.get((container.service, host.name)) in found

    def _examine_database(self, host, container):
        source, version = container.mounts[0]["Source"], get_version(container)
        if self.task == "runbook.fail-over" and self.backup not in host.read_files(source).values():
            self.broken.append("clients reach the database before its restore")
        if version < self.db_versions.get((host.name, source), 0):
            self.broken.append(f"{self.task} has given the database an older version")
        schema = host.engine.locate(f"{source}/schema")
        if not schema.exists() or (version % 2 == 0 and schema.read_text() != f"schema {version}"):
            self.db_versions[host.name, source] = version if schema.exists() else 0
            schema.parent.mkdir(parents=True, exist_ok=True)
            schema.write_text(f"schema {version}")
        self.write_row(host, container)

    def put_file(self, host, path, kind):
        text = f"{kind} {next(self.numbers)}"
        file = host.engine.locate(path := f"{path}/{text.replace(' ', '-')}")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        self.precious[host.name][text] = path
        return text

    def write_row(self, host, container):
        role = ROLES[container.service]
        row = self.put_file(host, container.mounts[0]["Source"], "row")
        self.log.append(f"{container.service} writes {row} on {host.name}")
        self._last_rows[container.service, host.name] = row
        if host.name in self.rows[role]:
            self.rows[role][host.name].add(row)
            if host.name in self.twins.get(role, ()):
                for other in self.twins.pop(role) - {host.name}:
                    self.rows[role].pop(other, None)

    def accept_running(self):
        """Take what runs now for the instances that count."""
        self.waived, self.twins = set(), {}
        for role in self.rows:
            self.rows[role] = {host.name: self.read_rows(host, c) for host, c in self.list_running(role)}
