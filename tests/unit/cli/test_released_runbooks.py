"""Runbooks that users have copied from a release, or from its manual, work as they are."""

import ast
import inspect
import os
import re
import socket
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest
from tests.lab.test_released import extract_release

from overweave.cli import runbook
from overweave.cli.execution.executor import ClusterTask
from overweave.cli.shell.broken_runbook import BrokenRunbook
from overweave.cli.shell.find_runbooks import load_runbook_folder
from overweave.core.errors import ConnectionProblem

RELEASE = "62237305"
FAB = Path(sys.executable).with_name("fab")
COMMANDS = [
    "release",
    "runbook.add-and-back-up HOST",
    "runbook.fail-over HOST db HOST db.sql --restore cat",
    "runbook.maintain-host HOST",
]


def read_examples(page):
    """Return a page's indented blocks that begin with an import."""
    blocks = re.findall(r"(?m)^    from .*\n(?:    .*\n|\n)+", page.read_text())
    return "\n".join(map(textwrap.dedent, blocks))


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A user's folder with the release's runbooks, and with the examples of its manual."""
    release, folder = tmp_path_factory.mktemp("release"), tmp_path_factory.mktemp("user")
    extract_release(RELEASE, release)
    (release / "playbooks").rename(folder / "playbooks")
    (folder / "playbooks/own.py").write_text(read_examples(release / "docs/playbooks.md"))
    (folder / "fabfile.py").write_text(read_examples(release / "docs/contributing/extend.md"))
    return folder


def find_name(node):
    """Return NAME if a node is `runbook.NAME`."""
    return node.attr if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "runbook" else None


def bind_call(call):
    """Raise `TypeError` unless a call of `runbook.NAME`, or its `partial`, fits today's parameters."""
    is_partial = ast.unparse(call.func) == "partial"
    called, *values = call.args if is_partial else (call.func, *call.args)
    if not (name := find_name(called)):
        return
    function = getattr(runbook, name)
    if isinstance(function, ClusterTask):
        signature, values = function.argspec(function.body), values[1:]
    else:
        signature = inspect.signature(function)
    signature.bind(*values, **{keyword.arg: keyword.value for keyword in call.keywords})


def test_every_name_exists_and_every_call_fits(folder):
    nodes = [node for path in folder.rglob("*.py") for node in ast.walk(ast.parse(path.read_text()))]
    names = {*filter(None, map(find_name, nodes))}
    assert names >= {"patch_host", "store_backup", "check"}
    assert [name for name in names if not hasattr(runbook, name)] == []
    for call in (node for node in nodes if isinstance(node, ast.Call)):
        bind_call(call)


def test_every_runbook_loads_with_its_options(folder):
    tasks = load_runbook_folder(folder / "playbooks").tasks
    assert len(tasks) == len([*folder.glob("playbooks/[a-z]*.py")])
    assert [name for name, task in tasks.items() if isinstance(task, BrokenRunbook)] == []
    assert all(task.get_arguments() for task in tasks.values())


@pytest.mark.parametrize("command", COMMANDS)
def test_runbook_runs_until_it_needs_a_host(folder, command, tmp_path):
    (folder / "db.sql").write_text("SELECT 1;\n")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host = f"127.0.0.1:{closed.getsockname()[1]}"
        done = subprocess.run(
            (FAB, *command.replace("HOST", host).split(), "-H", host),
            cwd=folder,
            env={"HOME": str(tmp_path), "PATH": os.defpath},
            input="",
            capture_output=True,
            text=True,
        )
    assert (done.returncode, "Traceback" in done.stderr) == (ConnectionProblem.exit_code, False), done.stderr
