"""All that a runbook needs, by one import: `from overweave.cli import runbook`.

`cluster_task` makes a command of a function, and `follow` does its steps in order. A step calls a task by its
Python name, as in `runbook.add_host(c, host, inventory=inventory)`, or `prove`, which ends the runbook if the
overlay is red. Options with the usual names (inventory, yes, dry_run, from_step) have their help already.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from importlib import import_module
from typing import TYPE_CHECKING

from invoke.exceptions import Exit

from overweave.checks.proof.choice import OVERLAY_ONLY, Choice
from overweave.core.errors import OverweaveError, UsageError
from overweave.core.frozen import frozen

from .execution.executor import FleetContext, cluster_task
from .execution.options import CHECKING, GONE, RUNBOOK_RECORD, RunbookRecord, find_runbook_target
from .shell import catalogue

if TYPE_CHECKING:
    from overweave.projects.change.model import Instructions

    from .commands.backends import backends
    from .commands.bench import bench_overlay
    from .commands.check import check
    from .commands.deploy import change_network, deploy_overlay
    from .commands.destroy import destroy_overlay
    from .commands.doctor import doctor, repair
    from .commands.drain import drain
    from .commands.engines import restart_engines, upgrade_engines
    from .commands.fail_over import catch_up, restore_elsewhere
    from .commands.flows import flows
    from .commands.hosts import add_host, include_hosts, remove_host, replace_host
    from .commands.migrate import leave_store, migrate
    from .commands.networks import apply_networks, networks
    from .commands.preflight import preflight
    from .commands.projects import data, down, ps
    from .commands.releases import releases
    from .commands.rollback import rollback
    from .commands.service_control import restart, start, stop
    from .commands.services import prove_services
    from .commands.status import audit, status, wait_for_engines
    from .commands.store import store_backup, store_backups, store_rebuild, store_restore, store_status
    from .commands.store_secrets import rotate_agent_keys, rotate_certificates, rotate_gossip_key
    from .commands.store_servers import (
        recover_quorum,
        store_add_server,
        store_recover_quorum,
        store_remove_server,
        store_replace_server,
        store_upgrade,
    )
    from .commands.swarm import (
        recover_swarm,
        replace_address,
        rotate_join_tokens,
        rotate_unlock_key,
        swarm_unlock_key,
        unlock_swarm,
    )
    from .commands.trace import trace
    from .commands.tunnel import leave_tunnel, rotate_tunnel_keys
    from .commands.up import up
    from .commands.validate import validate_overlay
    from .execution.changes import INSTRUCTION_HELP, INSTRUCTIONS
    from .execution.host_work import is_host_up, reboot_host, require_backup
    from .execution.maintenance import (
        await_health,
        confirm_maintenance,
        list_hosts,
        order_hosts,
        patch_host,
        require_undrained,
        spell_out_remedies,
    )
    from .execution.progress import Progress
    from .execution.projects import PROJECT_HELP, Selection
    from .execution.runner import find_backend
    from .execution.way_back import require_way_back


_HELPERS = {
    "deploy": ("change_network",),
    "engines": ("restart_engines", "upgrade_engines"),
    "hosts": ("include_hosts",),
    "migrate": ("leave_store",),
    "fail_over": ("catch_up", "restore_elsewhere"),
    "execution.changes": ("INSTRUCTION_HELP", "INSTRUCTIONS", "Instructions"),
    "execution.host_work": ("is_host_up", "reboot_host", "require_backup"),
    "execution.maintenance": (
        "await_health",
        "confirm_maintenance",
        "list_hosts",
        "order_hosts",
        "patch_host",
        "require_undrained",
        "spell_out_remedies",
    ),
    "execution.projects": ("PROJECT_HELP", "Selection"),
    "execution.runner": ("find_backend",),
    "execution.progress": ("Progress",),
    "execution.way_back": ("require_way_back",),
    "status": ("wait_for_engines",),
    "store_secrets": ("rotate_agent_keys",),
    "store_servers": ("recover_quorum",),
    "swarm": ("recover_swarm",),
}
"""The modules of the names that are no tasks."""

if not TYPE_CHECKING:  # mypy would accept any name

    def __getattr__(name: str) -> object:
        """Imports a task when a step uses it. Listing a runbook needs none, and running one only a few."""
        for module, names in (*_HELPERS.items(), *catalogue.list_tasks_by_module().items()):
            if module != "lab" and (name in names or name.replace("_", "-") in names):
                path = module if "." in module else f"commands.{module}"
                return getattr(import_module(f".{path}", __package__), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


@frozen
class Step:
    """One step of a runbook, which is a scripted operating procedure.

    - ``name``: the name by which ``--from-step`` selects the step.
    - ``does``: a description of the step.
    - ``run``: the function that performs the step. It stops the runbook by raising `Exit` if a test fails or
      something is wrong, and `OverweaveError` if it can't do its work.
    - ``preview``: a function that shows what the step would do, and changes nothing.
    """

    name: str
    does: str
    run: Callable[[], object]
    preview: Callable[[], object] = lambda: None


def follow(steps: Sequence[Step], begin: str = "", *, dry_run: bool = False, proviso: str = "") -> None:
    """Run a runbook's steps in order, starting at the step named ``begin`` if given. A ``dry_run`` only
    prints them, with their previews.

    A step's error is re-raised with a note on where the runbook stopped and how to resume. A ``proviso``
    says what else the command then needs. Raises `UsageError` if ``begin`` names no step.
    """
    from .execution.progress import Progress
    from .report import terminal

    names = [step.name for step in steps]
    if begin and begin not in names:
        raise UsageError(
            f"--from-step {begin}: this runbook has no such step", hint=f"its steps are {', '.join(names)}"
        )
    progress = Progress()
    states = (RUNBOOK_RECORD.get() or RunbookRecord()).steps
    states.update(dict.fromkeys(names, "not run"))
    for number, step in enumerate(steps, 1):
        if number <= names.index(begin or names[0]):
            continue
        line = f"step {number} of {len(steps)}, {step.name}: {step.does}"
        if dry_run:
            terminal.console().print(line)
            step.preview()
            continue
        progress("", line)
        states[step.name] = "failed"
        try:
            step.run()
        except (Exit, OverweaveError, KeyboardInterrupt) as e:
            again = f" with --from-step {step.name}{proviso}" if number > 1 else " again"
            stopped = (
                f"stopped at step {number} of {len(steps)}, {step.name}: the later steps were not run\n"
                f"  -> fix the cause, then run the same command{again}"
            )
            # The path of the log comes last.
            e.__notes__ = [stopped, *getattr(e, "__notes__", ())]
            raise
        states[step.name] = "done"


def prove(
    c: FleetContext, inventory: str | None, *, without: str = "", choice: Choice = OVERLAY_ONLY
) -> None:
    """Test each of the fleet's networks between all hosts, and stop the runbook if a test fails.

    ``without`` names hosts to leave out, with commas; ``choice`` selects the checks. Raises `Exit` on
    failure, and `Refused` if there is no overlay. A single host has no connections to test: that is reported,
    and the runbook continues.
    """
    from overweave.checks import validate

    from .execution.conclusions import end_with
    from .execution.runner import start_run
    from .report import data, text

    options = replace(CHECKING, task=c.task_name, inventory=inventory, json=find_runbook_target())
    with start_run(c, options, without=without) as run:
        session, progress = run.session, run.progress
        if len(session.fleet.names) < 2:
            progress(session.fleet.names[0], "this is the only host, so there are no connections to test")
            return
        matrix = validate.validate_all_networks(session, choice)
        run.show(text.render_proof(matrix), data.proof_to_json(matrix))
        end_with(matrix, progress, f"{without} left out on purpose" if without else "")
