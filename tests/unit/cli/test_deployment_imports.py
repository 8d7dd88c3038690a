"""A task loads no library and no subject that it has no use for."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from importlib.util import find_spec

import pytest

from overweave.remote.agent import bundle_program

UNWANTED_MODULES = (
    "consul",
    "msgpack",
    "overweave.agent.project",
    "overweave.backends.cluster_store.backend",
    "overweave.backends.cluster_store.steps",
    "overweave.backends.swarm",
    "overweave.cli.report.data",
    "overweave.cli.report.proof",
    "overweave.cli.report.text",
    "overweave.lab",
)
"""What the deployment of a routed network does without, if it has nothing to change."""
LIST_MODULES = (
    "import atexit, sys; atexit.register(lambda: print(*sys.modules)); import overweave.cli.program as p; "
    "p.main()"
)
LIST_FAB_MODULES = LIST_MODULES.replace("overweave.cli.program", "fabric.main").replace(
    "main()", "program.run()"
)
NOT_FOR_VIEWS = (
    "docker",
    "jinja2",
    "pydantic",
    "overweave.agent.project.inspection",
    "overweave.operations.model",
    "overweave.projects.planning",
    "overweave.remote.facts.host",
    "overweave.remote.steps",
)
MAX_VIEW_MODULES = 270
"""Of our own. A fifth more would cost 15 ms."""


def find_unwanted_modules(output):
    """Return the unwanted modules in the output of a deployment that `LIST_MODULES` has run."""
    loaded = output.splitlines()[-1].split()
    assert "overweave.backends.routed.deploy" in loaded
    return [name for name in UNWANTED_MODULES if name in loaded]


def test_unwanted_modules_exist():
    assert [name for name in (*UNWANTED_MODULES, *NOT_FOR_VIEWS) if not find_spec(name)] == []


def test_routed_deployment_loads_no_unwanted_module(tmp_path):
    """The run ends at the connection, so the test adds what it would load next. A lab test sees the rest."""
    later = "import overweave.backends.routed.backend, overweave.backends.routed.deploy; "
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        words = ("deploy-overlay", "--backend", "routed", "-H", f"127.0.0.1:{closed.getsockname()[1]}")
        ran = subprocess.run(
            (sys.executable, "-c", later + LIST_MODULES, *words),
            cwd=tmp_path,
            env=os.environ | {"HOME": str(tmp_path), "XDG_STATE_HOME": str(tmp_path)},
            capture_output=True,
            text=True,
        )
    assert "Connection refused" in ran.stderr
    assert find_unwanted_modules(ran.stdout) == []
    assert "pydantic" not in ran.stdout.split(), "only an inventory file needs it"


def test_up_plans_without_the_code_of_the_monitor_and_of_repairs():
    program = (
        "import sys; from overweave.cli.commands.up import LATER_MODULES; "
        "[__import__(name) for name in LATER_MODULES]; print(*sys.modules)"
    )
    loaded = subprocess.check_output((sys.executable, "-c", program), text=True).split()
    assert "overweave.network.units.monitor" in loaded
    assert {"overweave.agent.monitor.main", "overweave.checks.doctor.repair"}.isdisjoint(loaded)


@pytest.mark.parametrize("program", ["overweave", "fab"])
@pytest.mark.parametrize("task", ["ps", "logs", "exec web -- true", "releases", "cp web:a b"])
def test_reading_task_loads_neither_planners_nor_the_whole_program(program, task, tmp_path):
    """The second run remembers the inventory. It ends at the connection, and would load little more."""
    (tmp_path / "fabfile.py").write_text("import overweave.cli.fabfile\n")
    script = LIST_MODULES if program == "overweave" else LIST_FAB_MODULES
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        (file := tmp_path / "hosts.yml").write_text(f"hosts: ['127.0.0.1:{closed.getsockname()[1]}']\n")
        folders = {"HOME": str(tmp_path), "XDG_STATE_HOME": str(tmp_path), "OVERWEAVE_INVENTORY": str(file)}
        for _ in range(2):
            words = (sys.executable, "-c", script, *task.split())
            ran = subprocess.run(
                words, cwd=tmp_path, env=os.environ | folders, capture_output=True, text=True
            )
    assert "Connection refused" in ran.stderr
    loaded = ran.stdout.split()
    assert "overweave.agent.project.views" in loaded
    assert [name for name in NOT_FOR_VIEWS if name in loaded] == []
    assert sum(name.startswith("overweave.") for name in loaded) <= MAX_VIEW_MODULES


def test_small_program_has_a_fraction_of_the_whole():
    assert len(bundle_program("views")) < 0.4 * len(bundle_program("project"))
