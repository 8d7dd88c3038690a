"""Modules of playbooks/ are found, and each is a runbook that can be followed at night."""

from __future__ import annotations

import inspect
import os
import re
import textwrap
from pathlib import Path

import fabric
import pytest
from tests.unit.cli.test_mistakes import run

from overweave.cli import find_runbooks, runbook
from overweave.cli.collection import collect
from overweave.cli.executor import FleetExecutor
from overweave.cli.program import Program

ROOT = Path(__file__).parents[3]
MODULES = sorted((ROOT / "playbooks").glob("[a-z]*.py"))
HEADS = ["When", "What it does", "Where it stops", "How to undo"]
OWN = """
from overweave.cli.executor import cluster_task
from overweave.cli.doctor import doctor

@cluster_task
def mine(c):
    "Look, and look again."
"""


def typed(folder, *words):
    """What `overweave` says beside that playbooks/."""
    program = Program(
        name="overweave",
        binary="overweave",
        binary_names=["overweave"],
        namespace=collect(folder.parent),
        executor_class=FleetExecutor,
        config_class=fabric.Config,
    )
    return run(*words, made=program)


def test_a_module_of_ones_own_is_found_and_tasks_that_it_calls_are_not_its_own(tmp_path):
    (tmp_path / "mine.py").write_text(OWN)
    (tmp_path / "_shared.py").write_text("raise SystemExit")
    assert set(find_runbooks.find(tmp_path).task_names) == {"mine"}


@pytest.fixture
def folder(tmp_path):
    """A playbooks/ with a runbook that works."""
    made = tmp_path / "playbooks"
    made.mkdir()
    (made / "mine.py").write_text(OWN)
    return made


STRANGERS = {
    "ends": "import sys\nsys.exit(0)\n",
    "writes": "open('/nobody-may-make-this', 'w')\n",
    "fabric": "from fabric import task\n\n@task\ndef theirs(c):\n    pass\n\nraise SystemExit\n",
    "library": "# overweave\nfrom overweave import inventory\nraise SystemExit(inventory)\n",
    "words": 'TEXT = """\nfrom overweave.cli.executor import cluster_task\n"""\nraise SystemExit\n',
    "python2": "print 'hello'\n",
    "python2_that_names_us": "import overweave\nprint 'hello'\n",
    "latin1": "# f\xfcr alle\nraise SystemExit\n",
    "nested": "x = " + "(" * 5000 + "\n",
    "empty": "",
    "huge": "raise SystemExit\n" + OWN + "#" * (1 << 20),
}


@pytest.mark.parametrize("kind", STRANGERS)
def test_what_is_not_meant_for_this_tool_is_neither_run_nor_told(folder, kind, capfd):
    (folder / f"{kind}.py").write_text(STRANGERS[kind], encoding="latin-1")
    assert find_runbooks.find(folder).task_names.keys() == {"mine"}
    assert capfd.readouterr() == ("", "")


def test_what_is_no_file_is_left_alone(folder):
    os.mkfifo(folder / "pipe.py")
    (folder / "folder.py").mkdir()
    (folder / "loop.py").symlink_to("loop.py")
    (folder / "nothing.py").symlink_to("/nowhere")
    (folder / "endless.py").symlink_to("/dev/zero")
    (folder / "linked.py").symlink_to(folder / "mine.py")
    assert find_runbooks.find(folder).task_names.keys() == {"mine"}


HEAD = "from overweave.cli.executor import cluster_task\n"
TASK = '@cluster_task(name="by-night")\ndef by_night(c):\n    "Help."\n'
BROKEN = {
    "import nowhere": "ModuleNotFoundError: No module named 'nowhere'",
    "import sys; sys.exit(0)": "SystemExit: 0",
    "by_night.help = {'x': 'y'}": "ValueError: Help field was set for param(s) that don't exist: ['x']",
}


@pytest.mark.parametrize("line", BROKEN)
def test_a_runbook_that_can_not_be_loaded_costs_itself_alone(folder, line):
    (folder / "night.py").write_text(f"{HEAD}\n{TASK}\n{line}\n")
    why = f"{folder}/night.py: {BROKEN[line]}"
    found = typed(folder, "--list")
    assert found[0] == 0
    assert re.search(r"^  runbook.by-night +CAN'T BE LOADED: ", found[1], re.MULTILINE)
    assert re.search(r"^  runbook.mine +Look, and look again", found[1], re.MULTILINE)
    assert typed(folder, "--help", "runbook.by-night")[0] == 0
    for words in ((), ("--yes",), ("web4",)):
        status, _, err = typed(folder, "runbook.by-night", *words)
        assert (status, err) == (2, f"overweave: {why}\n  -> fix the module or move it away\n")


def test_one_that_is_no_python_has_the_name_of_its_file(folder):
    (folder / "by_night.py").write_text(f"{HEAD}\ndef (\n")
    status, _, err = typed(folder, "runbook.by-night")
    assert (status, "SyntaxError: invalid syntax" in err) == (2, True)


def test_a_runbook_may_get_its_decorator_by_any_name(tmp_path):
    (tmp_path / "one.py").write_text(
        "from overweave.cli import executor as of_fleet\n@of_fleet.cluster_task()\ndef one(c): 'Help.'\n"
    )
    (tmp_path / "two.py").write_text("import fabric, overweave\n@fabric.task\ndef two(c): 'Help.'\n")
    (tmp_path / "latin.py").write_bytes(b"# coding: latin-1\n# f\xfcr\n" + OWN.encode())
    assert find_runbooks.find(tmp_path).task_names.keys() == {"one", "two", "mine"}


@pytest.mark.parametrize("path", MODULES, ids=lambda path: path.stem)
def test_a_runbook_says_when_what_where_it_stops_and_how_to_undo(path):
    _, text, _ = path.read_text().split('"""', 2)
    title, *told = inspect.cleandoc(text).split("\n\n")
    assert "\n" not in title
    heads = [part.partition(":")[0] for part in told]
    assert [head for head in heads if head != "Before"] == HEADS


@pytest.mark.parametrize("path", MODULES, ids=lambda path: path.stem)
def test_a_runbook_has_one_task_of_its_name_that_a_lab_test_runs(path):
    name = path.stem.replace("_", "-")
    assert name in find_runbooks.find(ROOT / "playbooks").task_names
    lab = "".join(test.read_text() for test in (ROOT / "tests/lab").glob("test_*.py"))
    assert re.search(rf'"runbook\.{name}"', lab)


@pytest.mark.parametrize("path", MODULES, ids=lambda path: path.stem)
def test_a_runbook_needs_one_import_of_ours(path):
    lines = [line for line in path.read_text().splitlines() if re.match("(from|import) .*overweave", line)]
    assert lines == ["from overweave.cli import runbook"]


def test_every_task_that_a_runbook_may_call_is_in_its_one_import():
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
    interactive |= {"alert_rules", "forward", "watch"}
    assert names - interactive <= set(re.findall(r"\w+", Path(runbook.__file__).read_text()))


def test_the_runbook_of_the_page_works_as_it_is_printed(tmp_path):
    page = (ROOT / "docs/playbooks.md").read_text()
    code = re.search(r"^    from overweave.*?(?=^- )", page, re.MULTILINE | re.DOTALL)[0]
    (tmp_path / "own.py").write_text(textwrap.dedent(code))
    found = find_runbooks.find(tmp_path)
    assert not isinstance(found["add-and-back-up"], find_runbooks.Broken)
