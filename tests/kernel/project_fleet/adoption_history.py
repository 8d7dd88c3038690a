"""Random histories of a shop that begins under plain Compose, often with files that only its host has.

1. No container starts without the port and the variables that the shop had, unless the operator drops them.
2. The first remedy of each refusal leads to an adoption, also after an interruption.
3. A failed adoption, and a rollback to the first release, bring back what ran.

promises.py sees to it that no data is lost on the way.
"""

from __future__ import annotations

import json
import os
import shutil

from tests.kernel.project_fleet.history import History
from tests.kernel.project_fleet.operator import DONE, FAILED
from tests.kernel.project_fleet.promises import ADOPTED_TIME

from overweave.projects.adoption.host_files import fetch_origin_files

THERE = "/srv/shop"
OVERRIDE = {"web": {"ports": ["8082:80"], "environment": {"MODE": "production", "TOKEN": "${TOKEN}"}}}
VARIABLES = {"MODE": "production", "TOKEN": "of the host"}
BEGINNINGS = ("cut_adoption", "fail_adoption", "adopt_project")
MAX_CUTS = 3


class AdoptionHistory(History):
    """The seeds take the `BEGINNINGS` in turn. Three of four ``has_host_files``."""

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self._beginning = BEGINNINGS[seed % len(BEGINNINGS)]
        self.has_host_files = seed % 4 != 3
        self._may_drop = False
        self._before = {}
        self._adopted_database = {"VERSION": str(self.checkout.db_version)}

    def begin(self):
        self.start_by_hand()
        self.play(self._beginning, "adopt_project", "return_to_compose", "adopt_project")

    def start_by_hand(self):
        host = self.random.choice(self.hosts)
        self.log.append(f"the project runs by hand on {host.name}, with its own files: {self.has_host_files}")
        shutil.copytree(self.folder, there := host.engine.locate(THERE))
        files = ["--file=compose.yaml"]
        if self.has_host_files:
            (there / "compose.override.yaml").write_text(json.dumps({"services": OVERRIDE}))
            (there / ".env").write_text(f"TOKEN={VARIABLES['TOKEN']}\n")
            files.append("--file=compose.override.yaml")
        host.engine.run(THERE, "compose", *files, "up", "--detach")
        for folder in (there, self.folder):
            (folder / "www/app.sqlite").write_text("adopted 0")
        os.utime(there / "www/app.sqlite", (ADOPTED_TIME, ADOPTED_TIME))
        self.precious[host.name]["adopted 0"] = f"{THERE}/www"
        self.accept_running()
        self.awaits_adoption = True
        self._before = self._describe_running()
        # The clone is seldom just what runs.
        self.checkout.version += self.random.random() < 0.7
        self.checkout.write()

    def _describe_running(self):
        containers = ((host, c) for host in self.hosts for c in host.engine.containers if c.is_running)
        return {
            (host.name, c.service): (c.config["environment"], c.ports, c.image_id, sorted(map(str, c.mounts)))
            for host, c in containers
            if c.project == "shop"
        }

    def _require_former_state(self, cause):
        if (now := self._describe_running()) != self._before:
            self.broken.append(f"{cause} has left {now}, and not {self._before}")

    def examine_start(self, host, container):
        if container.service == "db" and container.config["environment"] == self._adopted_database:
            # With the image that it had under plain Compose, a database goes back after a failure.
            self.db_versions.clear()
        super().examine_start(host, container)
        if container.service == "web" and self.has_host_files and not self._may_drop:
            kept = {name: container.config["environment"].get(name) for name in VARIABLES}
            if kept != VARIABLES or not container.ports:
                self.broken.append(f"{self.task} has started web with {kept} and the ports {container.ports}")

    def _run_once(self, words, cuts):
        self._may_drop |= "--drop-settings" in words
        return super()._run_once(words, cuts)

    def _follow_remedies(self, words, ways):
        """Fetching is no change, so the operator then types the refused command again."""
        chosen = super()._follow_remedies(words, ways)
        if "--fetch-files" not in chosen:
            return chosen
        self.log.append(" ".join(chosen))
        fetch_origin_files(self.open_session(), "shop", self.folder)
        return words

    def cut_adoption(self):
        for _ in range(self.random.randint(1, MAX_CUTS)):
            self.run_change(["up"], cuts=1, care=1)

    def fail_adoption(self):
        self.checkout.fault = "api"
        self.checkout.write()
        ending = self.run_change(["up"], cuts=0, care=1)
        self.checkout.fault = ""
        self.checkout.write()
        if ending != FAILED:
            self.broken.append(f"the adoption with a sick api is {ending}")
        self._require_former_state("the failed adoption")

    def adopt_project(self):
        if self.run_change(["up"], cuts=0, care=1) != DONE:
            self.broken.append(f"the first remedies lead to no adoption: {self.error}")

    def return_to_compose(self):
        """Roll back to the state before, perhaps with an interruption."""
        words = ["rollback", "--to", "1"]
        if (
            self.run_change(words, cuts=0.3, care=1) != DONE
            and self.run_change(words, cuts=0, care=1) != DONE
        ):
            self.broken.append(f"there is no way back: {self.error}")
        self._require_former_state("the rollback")
