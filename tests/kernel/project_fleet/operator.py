"""An operator who types commands, is sometimes cut off, and follows a remedy of each refusal."""

from __future__ import annotations

import contextlib
import itertools
import re
import shlex

from tests.kernel.project_fleet import tool
from tests.kernel.project_fleet.clients import Clients
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.disks import list_missing_disks, read_all_files, uses_disk
from tests.kernel.project_fleet.promises import ROLES, Witness
from tests.kernel.project_fleet.remedies import (
    MOUNT,
    PRUNE,
    WAIT,
    add_options,
    find_first_remedy,
    list_remedies,
)

from overweave.core.compose import ComposeSource
from overweave.core.errors import ConnectionProblem, OverweaveError, Refused, UsageError
from overweave.projects.data.listing import plan_pruning

MAX_REMEDIES = 6
CARE = 0.6
"""The share of commands after whose refusals the operator follows the first remedy, and not just any."""
DONE, FAILED, CUT, REFUSED = "done", "failed", "cut", "refused"


class Operator(Witness):
    """``cut_step`` is the one in which the last command was cut off, and ``error`` how that has ended. A
    cut ends the connection to the ``dying`` host, or else to that of the step. ``is_settled`` says that the
    last command has left the shop whole, and ``steps`` are those that it has shown."""

    def __init__(self, hosts, folder, random):
        super().__init__(hosts)
        self.folder, self.random = folder, random
        self.skips, self.cut_step, self.error, self.typed = False, None, None, []
        self.clients, self.dying = Clients(self.broken), None
        self.is_settled = False
        self.steps, self._started = [], []

    def open_session(self, progress=lambda host, what: None):
        return open_session(self.present, [self.away.name] if self.away and self.skips else [], progress)

    def type_command(self, words, cuts=0.3, care=CARE):
        """Run a command, and after each refusal a printed remedy. Return how the last one has ended."""
        refusals, owed = [], {}
        takes_first, given_up = bool(care) and self.random.random() < care, self._list_given_up(words)
        while (ending := self._run_once(words, cuts)) == REFUSED:
            failures = getattr(self.error, "failures", [self.error])
            if refusals and any(isinstance(failure, UsageError) for failure in failures):
                self.broken.append(f"a printed remedy can't be typed: {self.error}")
                break
            ways = [self._list_ways(failure.hint, takes_first) for failure in failures]
            if not all(ways) or isinstance(self.error, UsageError):
                break
            if (words, str(self.error)) in refusals or len(refusals) == MAX_REMEDIES:
                self.broken.append(f"the printed remedies lead nowhere: {self.error}")
                break
            if takes_first and not refusals:
                owed = {role: rows for role, rows in self.list_owed_rows().items() if role not in given_up}
            refusals.append((words, str(self.error)))
            words = self._follow_remedies(words, ways)
        if ending == DONE:
            self.examine_owed_rows(owed)
        return ending

    def _list_ways(self, hint, takes_first):
        """Return the remedies among which the operator chooses."""
        if not takes_first:
            # The promises know only one copy of what tied services share.
            return [way for way in list_remedies(hint) if not way[0].endswith("-members")]
        way = find_first_remedy(hint)
        can_wait = self.away and not self.clients.lost_host
        is_moot = (way == MOUNT and not list_missing_disks(*self.hosts)) or (way == WAIT and not can_wait)
        return [way] if way and not is_moot else []

    def _follow_remedies(self, words, ways):
        """Follow one of the ways for each failure, and return the next command line."""
        for way in map(self.random.choice, ways):
            if way == MOUNT:
                self.mount_disks()
            elif way == WAIT:
                self.log.append("all hosts answer again")
                self.away = None
            elif way[:2] == PRUNE:
                self.prune_copies(cuts=0)
            elif way[0].startswith("--"):
                words = add_options(words, way)
            else:
                return way
        return words

    def mount_disks(self):
        """Mount the missing disks, and restart the containers that run on their bare folders."""
        for disk in list_missing_disks(*self.hosts):
            host = disk.host
            self.log.append(f"{host.name} has its disk again")
            users = [c for c in host.engine.containers if c.is_running and uses_disk(c, disk)]
            disk.mount()
            for container in users:
                host.engine.restart_container(container)

    def run_plan(self, steps, cuts=0.3):
        """Run the steps of a task that is no change, and now and then interrupt them. Return whether all have
        succeeded."""
        is_cut = steps and self.random.random() < cuts
        cut = (self.random.randrange(len(steps)), self.random.randrange(3)) if is_cut else None
        with contextlib.suppress(OverweaveError):
            tool.run_steps(self.present, steps, cut)
            return True
        return False

    def prune_copies(self, cuts=0.3):
        steps = plan_pruning(tool.list_data_rows(self.present)).steps
        self.log.append(f"prune {[(step.host, step.path) for step in steps]}")
        self.run_plan(steps, cuts)
        named = {(step.host, step.path) for step in steps}
        self.examine_files(
            is_allowed=lambda at, path: any(at.name == h and path.startswith(f"{p}/") for h, p in named)
        )
        texts = {text for host in self.hosts for text in read_all_files(host).values()}
        for role, found in self.rows.items():
            if self.is_settled and not all(rows <= texts for rows in found.values()):
                self.broken.append(f"pruning has taken rows of {role}")

    def _run_once(self, words, cuts):
        self.log.append(shlex.join(words))
        self.task, self.typed, self.cut_step, self.error = words[0], words, None, None
        fails = bool(cuts) and self.random.random() < 0.04
        self.steps.clear()
        self._started.clear()
        for host in self.hosts:
            host.engine.fails_to_start, host.kills_programs = fails, self.random.random() < 0.3

        def begin_plan(plan):
            self.steps.extend(plan.steps)
            self._waive_promises(words)
            if plan.steps and not self.cut_step and self.random.random() < cuts:
                # The order of some steps follows that of a set, and a seed must give the same history.
                choices = sorted(plan.steps, key=lambda step: (step.host, str(step)))
                copies = [step for step in choices if re.match("copy .*(verify|in use|meanwhile)", str(step))]
                self.cut_step = self.random.choice(
                    copies if copies and self.random.random() < 0.4 else choices
                )

        messages = self.random.randrange(4)
        session = self.open_session(lambda host, what: self._arm_cut(host, what, messages))
        try:
            with self.clients.watch(
                self.present, *["blog" if "blog" in words else "shop"] * (self.task == "up")
            ):
                ran = self._run_as_cluster(session, words, begin_plan)
        except OverweaveError as e:
            self.log.append(f"    at {self.cut_step}: {e}" if self.cut_step else f"    {e}")
            self.error, failures = e, getattr(e, "failures", [e])
            # A new image's volumes are known only after some steps.
            is_early = not self.steps or "would no longer" in str(e)
            if is_early and all(isinstance(failure, Refused | UsageError) for failure in failures):
                return REFUSED
            if any(isinstance(failure, ConnectionProblem) for failure in failures):
                return CUT
            if not (fails or self.explains_failure(e)):
                self.broken.append(f"a step has failed: {e}")
            return FAILED
        finally:
            for host in self.hosts:
                host.on_send, host.engine.fails_to_start = lambda data: data, False
        self._examine_stops(ran.planned)
        return DONE

    def explains_failure(self, error):
        """Return whether the history has given a step the reason to fail so."""
        return bool(re.search("is unhealthy|service migrate has exited|the restore has exited", str(error)))

    def examine_start(self, host, container):
        super().examine_start(host, container)
        is_server = container.service and container.own_exit_code is None and not container.is_one_off
        if is_server and container.config["network_mode"] != "none":
            self._started.append((container, container.starts))

    def _examine_stops(self, planned):
        """Require that a change has stopped nothing that it had started itself, unless its plan says so."""
        notes = (note for project in planned.projects for note in project.notes if "stop twice" in note)
        announced = {name for note in notes for name in note.rpartition(": ")[2].split(", ")}
        for container, starts in self._started:
            has_stopped = not container.is_running or container.starts != starts
            if has_stopped and container.service not in announced:
                self.broken.append(f"{container.name} has stopped again in the run that started it")

    def _run_as_cluster(self, session, words, begin_plan):
        """Run a command, and call each service a cluster of which it asks that. Tied ones stay refused."""
        try:
            return tool.run_command(session, ComposeSource(self.folder), words, begin_plan)
        except OverweaveError as e:
            untied = (f for f in getattr(e, "failures", [e]) if "are tied" not in f.message)
            if not (answers := [word for f in untied for word in re.findall(r"`--members (\S+)`", f.hint)]):
                raise
            answered = [*words, *(f"--members={service}" for service in answers)]
            return tool.run_command(session, ComposeSource(self.folder), answered, begin_plan)

    def _arm_cut(self, name, what, messages):
        """When the chosen step begins, let its host's connection end after some more messages."""
        step = self.cut_step
        if not step or name != step.host or str(what).partition(": ")[0] != str(step).partition(": ")[0]:
            return
        count, name = itertools.count(), self.dying.name if self.dying else name

        def count_message(data):
            if next(count) >= messages:
                raise ConnectionProblem("the connection has ended", host=name)
            return data

        next(host for host in self.hosts if host.name == name).on_send = count_message

    def _list_given_up(self, words):
        """Return the roles that a command's options allow to start without their rows."""
        command = " ".join(words)
        named = re.findall(r"--(?:use-data|start-empty)[= ](?:shop/)?(\w+)", command)
        placed = re.findall(r"--place=(?:shop/)?(\w+)", command)
        named += (placed if placed and words[0] != "drain" else ROLES) if "--leave-data" in words else ()
        # The reader is tied to web, and sees its data.
        roles = {ROLES.get(name, "web") for name in named if name in (*ROLES, "reader")}
        return roles | ({"web"} if "--replace-files" in command or "--delete-files" in command else set())

    def _waive_promises(self, words):
        """Note what a command's options allow."""
        self.waived |= self._list_given_up(words)
        # A service without data may start on several hosts.
        if any("," in word for word in words):
            self.waived |= {role for role, rows in self.rows.items() if not any(rows.values())}
        if self.task == "rollback" or "db" in self.waived:
            self.db_versions.clear()
