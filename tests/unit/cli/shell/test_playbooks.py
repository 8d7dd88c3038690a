"""Tests that modules in playbooks/ are discovered, and that each is documented well enough for on-call
use."""

from __future__ import annotations

import inspect
import os
import re
import textwrap
from pathlib import Path

import fabric
import pytest
from tests.unit.cli.shell.test_mistakes import run_cli

from overweave.cli import runbook
from overweave.cli.execution.executor import FleetExecutor
from overweave.cli.fabric_program import OverweaveProgram
from overweave.cli.shell import find_runbooks
from overweave.cli.shell.broken_runbook import BrokenRunbook
from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[4]
RUNBOOK_FILES = sorted((ROOT / "playbooks").glob("[a-z]*.py"))
REQUIRED_SECTIONS = ["When", "What it does", "Where it stops", "How to undo"]
USER_RUNBOOK = """
from overweave.cli.execution.executor import cluster_task
from overweave.cli.commands.doctor import doctor

@cluster_task
def mine(c):
    "Look, and look again."
"""


def run_with_playbooks(folder, *words):
    """Run the program with the runbooks in ``folder``, and return the exit code, stdout and stderr."""
    program = OverweaveProgram(
        name="overweave",
        binary="overweave",
        binary_names=["overweave"],
        namespace=collect(folder.parent),
        executor_class=FleetExecutor,
        config_class=fabric.Config,
    )
    return run_cli(*words, custom_program=program)


def test_discovery_finds_user_runbook_but_not_imported_tasks(tmp_path):
    (tmp_path / "mine.py").write_text(USER_RUNBOOK)
    (tmp_path / "_shared.py").write_text("raise SystemExit")
    assert set(find_runbooks.load_runbook_folder(tmp_path).task_names) == {"mine"}


@pytest.fixture
def folder(tmp_path):
    """A playbooks/ with a runbook that works."""
    playbooks = tmp_path / "playbooks"
    playbooks.mkdir()
    (playbooks / "mine.py").write_text(USER_RUNBOOK)
    return playbooks


NON_RUNBOOK_SOURCES = {
    "ends": "import sys\nsys.exit(0)\n",
    "writes": "open('/nobody-may-make-this', 'w')\n",
    "fabric": "from fabric import task\n\n@task\ndef theirs(c):\n    pass\n\nraise SystemExit\n",
    "library": "# overweave\nfrom overweave import inventory\nraise SystemExit(inventory)\n",
    "words": 'TEXT = """\nfrom overweave.cli.execution.executor import cluster_task\n"""\nraise SystemExit\n',
    "python2": "print 'hello'\n",
    "python2_that_names_us": "import overweave\nprint 'hello'\n",
    "latin1": "# f\xfcr alle\nraise SystemExit\n",
    "nested": "x = " + "(" * 5000 + "\n",
    "empty": "",
    "huge": "raise SystemExit\n" + USER_RUNBOOK + "#" * (1 << 20),
}


@pytest.mark.parametrize("kind", NON_RUNBOOK_SOURCES)
def test_discovery_silently_skips_unrelated_python_files(folder, kind, capfd):
    (folder / f"{kind}.py").write_text(NON_RUNBOOK_SOURCES[kind], encoding="latin-1")
    assert find_runbooks.load_runbook_folder(folder).task_names.keys() == {"mine"}
    assert capfd.readouterr() == ("", "")


def test_discovery_skips_special_files_and_broken_links(folder):
    os.mkfifo(folder / "pipe.py")
    (folder / "folder.py").mkdir()
    (folder / "loop.py").symlink_to("loop.py")
    (folder / "nothing.py").symlink_to("/nowhere")
    (folder / "endless.py").symlink_to("/dev/zero")
    (folder / "linked.py").symlink_to(folder / "mine.py")
    assert find_runbooks.load_runbook_folder(folder).task_names.keys() == {"mine"}


IMPORT_LINE = "from overweave.cli.execution.executor import cluster_task\n"
TASK_SOURCE = '@cluster_task(name="by-night")\ndef by_night(c):\n    "Help."\n'
LOAD_ERRORS = {
    "import nowhere": "ModuleNotFoundError: No module named 'nowhere'",
    "import sys; sys.exit(0)": "SystemExit: 0",
    "by_night.help = {'x': 'y'}": "ValueError: Help field was set for param(s) that don't exist: ['x']",
}


@pytest.mark.parametrize("line", LOAD_ERRORS)
def test_broken_runbook_is_reported_without_affecting_other_runbooks(folder, line):
    (folder / "night.py").write_text(f"{IMPORT_LINE}\n{TASK_SOURCE}\n{line}\n")
    why = f"{folder}/night.py: {LOAD_ERRORS[line]}"
    found = run_with_playbooks(folder, "--list")
    assert found[0] == 0
    assert re.search(r"^  runbook.by-night +CAN'T BE LOADED: ", found[1], re.MULTILINE)
    assert re.search(r"^  runbook.mine +Look, and look again", found[1], re.MULTILINE)
    assert run_with_playbooks(folder, "--help", "runbook.by-night")[0] == 0
    for words in ((), ("--yes",), ("web4",)):
        status, _, err = run_with_playbooks(folder, "runbook.by-night", *words)
        assert (status, err) == (2, f"overweave: {why}\n  -> fix the module or move it away\n")


def test_calling_unparsable_runbook_by_its_file_name_reports_the_syntax_error(folder):
    (folder / "by_night.py").write_text(f"{IMPORT_LINE}\ndef (\n")
    status, _, err = run_with_playbooks(folder, "runbook.by-night")
    assert (status, "SyntaxError: invalid syntax" in err) == (2, True)


def test_discovery_accepts_any_decorator_import_style(tmp_path):
    (tmp_path / "one.py").write_text(
        "from overweave.cli import runbook as of_fleet\n@of_fleet.cluster_task()\ndef one(c): 'Help.'\n"
    )
    (tmp_path / "two.py").write_text("import fabric, overweave\n@fabric.task\ndef two(c): 'Help.'\n")
    (tmp_path / "latin.py").write_bytes(b"# coding: latin-1\n# f\xfcr\n" + USER_RUNBOOK.encode())
    assert find_runbooks.load_runbook_folder(tmp_path).task_names.keys() == {"one", "two", "mine"}


@pytest.mark.parametrize("path", RUNBOOK_FILES, ids=lambda path: path.stem)
def test_runbook_docstring_has_required_sections(path):
    _, text, _ = path.read_text().split('"""', 2)
    title, *paragraphs = inspect.cleandoc(text).split("\n\n")
    assert "\n" not in title
    heads = [part.partition(":")[0] for part in paragraphs]
    assert [head for head in heads if head != "Before"] == REQUIRED_SECTIONS


@pytest.mark.parametrize("path", RUNBOOK_FILES, ids=lambda path: path.stem)
def test_runbook_task_is_named_after_file_and_has_lab_test(path):
    name = path.stem.replace("_", "-")
    assert name in find_runbooks.load_runbook_folder(ROOT / "playbooks").task_names
    lab = "".join(test.read_text() for test in (ROOT / "tests/lab").glob("test_*.py"))
    assert re.search(rf'"runbook\.{name}"', lab)


@pytest.mark.parametrize("path", RUNBOOK_FILES, ids=lambda path: path.stem)
def test_bundled_runbooks_import_overweave_only_through_public_runbook_api(path):
    lines = [line for line in path.read_text().splitlines() if re.match("(from|import) .*overweave", line)]
    assert lines == ["from overweave.cli import runbook"]


def test_runbook_module_exposes_all_noninteractive_tasks():
    names = {task.body.__name__ for name, task in collect(ROOT).tasks.items() if not name.startswith("lab.")}
    interactive = {
        "consul_ui",
        "init",
        "inventory_example",
        "inventory_schema",
        "plan_overlay",
        "show_inventory",
        "store_token",
    }
    interactive |= {"alert_rules", "cp", "exec_", "forward", "logs", "run", "watch"}
    assert names - interactive <= set(re.findall(r"\w+", Path(runbook.__file__).read_text()))


def test_documented_example_runbook_loads(tmp_path):
    page = (ROOT / "docs/playbooks.md").read_text()
    code = re.search(r"^    from overweave.*?(?=^- )", page, re.MULTILINE | re.DOTALL)[0]
    (tmp_path / "own.py").write_text(textwrap.dedent(code))
    found = find_runbooks.load_runbook_folder(tmp_path)
    assert not isinstance(found["add-and-back-up"], BrokenRunbook)
