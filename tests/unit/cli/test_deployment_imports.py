"""A deployment loads no library and no subject that it has no use for."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from importlib.util import find_spec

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


def find_unwanted_modules(output):
    """Return the unwanted modules in the output of a deployment that `LIST_MODULES` has run."""
    loaded = output.splitlines()[-1].split()
    assert "overweave.backends.routed.deploy" in loaded
    return [name for name in UNWANTED_MODULES if name in loaded]


def test_unwanted_modules_exist():
    assert [name for name in UNWANTED_MODULES if not find_spec(name)] == []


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
