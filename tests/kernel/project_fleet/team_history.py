"""Random histories in which colleagues deploy from clones. Those lack the ignored files, may be at an older
commit, and may have a developer's override."""

from __future__ import annotations

import json
import shutil

from tests.kernel.project_fleet.clones import clone_project, commit_files, run_git
from tests.kernel.project_fleet.history import History, locate_path
from tests.kernel.project_fleet.operator import tool

from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused

TEAM_WEIGHTS = {"run_up": 3, "release_version": 3, "run_rollback": 2, "run_drain": 2, "run_down": 1}
TEAM_WEIGHTS |= {"deploy_from_bare_clone": 3, "deploy_from_pipeline": 3, "deploy_older_commit": 3}
OVERRIDE, KEY = "compose.override.yaml", "the key of TLS"
GATE = {"image": "web", "volumes": ["./certs:/certs:ro"], "ports": ["8080:80"]}
PRODUCTION = {"services": {"gate": {"environment": {"REQUIRE_LOGIN": "yes"}}}}
DEVELOPMENT = {"services": {"gate": {"ports": ["5432:5432"]}}}


class TeamHistory(History):
    """The operator's own checkout has production's override and a key, and git ignores both."""

    weights = TEAM_WEIGHTS

    def __init__(self, hosts, folder, seed):
        super().__init__(hosts, folder, seed)
        self.checkout.more = {"gate": GATE}
        self.checkout.write()
        ignored = {OVERRIDE: json.dumps(PRODUCTION), "certs/tls.key": KEY}
        patterns = "\n".join((*ignored, "upload*", "pg/"))
        commit_files(self.folder, {".gitignore": patterns, "certs/.gitkeep": "", **ignored})

    def begin(self):
        self.run_change(["up"], cuts=0)
        self.checkout.version += 1
        self.checkout.write()
        self.run_change(["up"], cuts=0)
        self.play("deploy_from_bare_clone", "deploy_from_pipeline", "deploy_older_commit")

    def type_command(self, words, *more, **named):
        commit_files(self.folder)
        return super().type_command(words, *more, **named)

    def examine_start(self, host, container):
        super().examine_start(host, container)
        if container.service == "gate":
            if {port["PublicPort"] for port in container.ports} != {8080}:
                self.broken.append(f"{self.task} has published {container.ports}")
            if "REQUIRE_LOGIN" not in container.config["environment"]:
                self.broken.append(f"{self.task} has started the gate without production's override")

    def examine_files(self, **more):
        super().examine_files(**more)
        for host, container in self.list_running("gate") if self.is_settled else ():
            if KEY not in host.read_files(locate_path(container, "/certs")).values():
                self.broken.append(f"the gate on {host.name} has lost its key")

    def clone(self):
        commit_files(self.folder)
        depth = ["--depth=2"] * (self.random.random() < 0.5)
        return clone_project(self.folder, self.folder.with_name("colleague"), *depth)

    def expect_refusal(self, source, reason):
        self.task, before = "up", self.list_ids({"gate", "api"})
        try:
            tool.run_command(self.open_session(), source, ["up"])
        except Refused as e:
            if reason in e.message and self.list_ids({"gate", "api"}) == before:
                return
        self.broken.append(f"`up` has not refused with {reason!r}")

    def deploy_from_bare_clone(self):
        """Deploy without production's override, and perhaps beside a developer's that `-f` leaves out."""
        if not self.is_settled:
            return
        source = ComposeSource(folder := self.clone())
        if is_developer := self.random.random() < 0.5:
            (folder / OVERRIDE).write_text(json.dumps(DEVELOPMENT))
            source = ComposeSource(folder / "compose.yaml")
        self.log.append(f"up from a clone, a developer's: {is_developer}")
        self.expect_refusal(source, f"runs with {OVERRIDE}")

    def deploy_from_pipeline(self):
        """Deploy from a new clone that gets the override, and never has the key."""
        if not self.is_settled:
            return
        shutil.copy(self.folder / OVERRIDE, clone := self.clone())
        self.log.append("the next command comes from a pipeline")
        own, self.folder = self.folder, clone
        try:
            self.run_change(["up"], cuts=0)
        finally:
            self.folder = own

    def deploy_older_commit(self):
        """Deploy a new version, and then the commit before it."""
        if not self.is_settled:
            return
        self.checkout.version += 1
        self.checkout.write()
        clone = self.clone()
        self.run_change(["up"], cuts=0)
        if self.is_settled and self.task == "up":
            self.log.append("up from the commit before")
            run_git(clone, "checkout", "HEAD~")
            shutil.copy(self.folder / OVERRIDE, clone)
            self.expect_refusal(ComposeSource(clone), "does not have that")
