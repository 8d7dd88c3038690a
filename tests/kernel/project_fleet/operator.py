"""An operator who types commands, is sometimes cut off, and types the remedy of each refusal."""

from __future__ import annotations

import itertools
import re
import shlex
from importlib.util import find_spec

from tests.kernel.project_fleet.clients import Clients
from tests.kernel.project_fleet.commands import open_session
from tests.kernel.project_fleet.promises import ROLES, Witness

from overweave.core.compose import ComposeSource
from overweave.core.errors import ConnectionProblem, OverweaveError, Refused, UsageError

IS_FORMER = not find_spec("overweave.projects.change")
"""Whether the code is that of 3113de0b, in which the histories must find its known faults."""
if IS_FORMER:
    from tests.kernel.project_fleet import former_tool as tool
else:
    from tests.kernel.project_fleet import tool

REMEDY = re.compile(r"`(--[^`]+|overweave (?:up|rollback|drain)[^`]*)`")
NOT_TYPED = re.compile(r"=HOST|--project")
"""A hint with these needs a host from the operator, or is about another project."""
MAX_REMEDIES = 6
DONE, FAILED, CUT, REFUSED = "done", "failed", "cut", "refused"


def list_remedies(text):
    """Return the options and the commands that a text offers, as words."""
    words = (shlex.split(found) for found in REMEDY.findall(text) if not NOT_TYPED.search(text))
    return [found[1:] if found[0] == "overweave" else found for found in words]


def add_options(words, options):
    """Return a command line with more options. A --place for a service takes the place of its earlier one."""
    pairs = list(itertools.pairwise([*options, ""]))
    placed = {value.partition("=")[0].rpartition("/")[2] for option, value in pairs if option == "--place"}
    added = [f"{word}={value}" for word, value in pairs if word == "--place"]
    added += (word for before, word in itertools.pairwise(["", *options]) if "--place" not in (before, word))
    kept = (
        w for w in words if not (w.startswith("--place=") and w.split("=")[1].rpartition("/")[2] in placed)
    )
    return [*kept, *added]


class Operator(Witness):
    """``cut_step`` is the one in which the last command was cut off, and ``error`` how that has ended."""

    def __init__(self, hosts, folder, random):
        super().__init__(hosts)
        self.folder, self.random = folder, random
        self.skips, self.cut_step, self.error, self.typed = False, None, None, []
        self.clients = Clients(self.broken)

    def open_session(self, progress=lambda host, what: None):
        return open_session(self.present, [self.away.name] if self.away and self.skips else [], progress)

    def type_command(self, words, cuts=0.3):
        """Run a command, and after each refusal its printed remedy. Return how the last one has ended."""
        refusals = []
        while (ending := self._run_once(words, cuts)) == REFUSED:
            failures = getattr(self.error, "failures", [self.error])
            if refusals and any(isinstance(failure, UsageError) for failure in failures):
                self.broken.append(f"a printed remedy can't be typed: {self.error}")
                break
            ways = [list_remedies(failure.hint) for failure in failures]
            if not all(ways) or isinstance(self.error, UsageError):
                break
            if (words, str(self.error)) in refusals or len(refusals) == MAX_REMEDIES:
                self.broken.append(f"the printed remedies lead nowhere: {self.error}")
                break
            refusals.append((words, str(self.error)))
            words, former = self._choose_remedy(words, ways), str(self.error)
            if words == refusals[-1][0]:
                self.broken.append(f"a printed remedy changes nothing: {former}")
                break
        return ending

    def _choose_remedy(self, words, ways):
        """Return the command line with one of the ways for each failure."""
        for way in map(self.random.choice, ways):
            if not way[0].startswith("--"):
                return way
            words = add_options(words, way)
        return words

    def _run_once(self, words, cuts):
        self.log.append(shlex.join(words))
        self.task, self.typed, self.cut_step, self.error = words[0], words, None, None
        fails, steps = bool(cuts) and self.random.random() < 0.04, []
        for host in self.hosts:
            host.engine.fails_to_start, host.kills_programs = fails, self.random.random() < 0.3

        def begin_plan(plan):
            steps.extend(plan.steps)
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
                tool.run_command(session, ComposeSource(self.folder), words, begin_plan)
        except OverweaveError as e:
            self.log.append(f"    at {self.cut_step}: {e}" if self.cut_step else f"    {e}")
            self.error, failures = e, getattr(e, "failures", [e])
            # A new image's volumes are known only after some steps.
            is_early = not steps or "would no longer" in str(e)
            if is_early and all(isinstance(failure, Refused | UsageError) for failure in failures):
                return REFUSED
            if any(isinstance(failure, ConnectionProblem) for failure in failures):
                return CUT
            if not (
                fails or re.search("is unhealthy|service migrate has exited|the restore has exited", str(e))
            ):
                self.broken.append(f"a step has failed: {e}")
            return FAILED
        finally:
            for host in self.hosts:
                host.on_send, host.engine.fails_to_start = lambda data: data, False
        return DONE

    def _arm_cut(self, name, what, messages):
        """When the chosen step begins, let its host's connection end after some more messages."""
        step = self.cut_step
        if not step or name != step.host or str(what).partition(": ")[0] != str(step).partition(": ")[0]:
            return
        count = itertools.count()

        def count_message(data):
            if next(count) >= messages:
                raise ConnectionProblem("the connection has ended", host=name)
            return data

        next(host for host in self.hosts if host.name == name).on_send = count_message

    def _waive_promises(self, words):
        """Note what a command's options allow."""
        command = " ".join(words)
        named = re.findall(r"--(?:use-data|start-empty)[= ](?:shop/)?(\w+)", command)
        placed = re.findall(r"--place=(?:shop/)?(\w+)", command)
        named += (placed if placed and self.task != "drain" else ROLES) if "--leave-data" in words else ()
        # The reader is tied to web, and sees its data.
        self.waived |= {ROLES.get(name, "web") for name in named if name in (*ROLES, "reader")}
        self.waived |= {"web"} if "--replace-files" in command or "--delete-files" in command else set()
        # A service without data may start on several hosts.
        self.waived |= {role for role, rows in self.rows.items() if not any(rows.values()) and "," in command}
        if self.task == "rollback" or "db" in self.waived:
            self.db_versions.clear()
