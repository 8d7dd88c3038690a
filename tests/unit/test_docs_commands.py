"""Tests that every documented command parses, and that a lab test runs it on real hosts.

The output shown beside a command is checked by the lab tests, which run the same tasks.
"""

from __future__ import annotations

import inspect
import re
import shlex
from pathlib import Path

import fabric
import pytest
from invoke.exceptions import Exit, ParseError

from overweave.cli.execution.executor import FleetExecutor
from overweave.cli.fabric_program import OverweaveProgram
from overweave.cli.shell.collection import collect
from overweave.cli.shell.habits import expand_short_names

ROOT = Path(__file__).parents[2]
PAGES = sorted(
    str(path.relative_to(ROOT))
    for path in (
        *(ROOT / "docs").rglob("*.md"),
        *ROOT.glob("*.md"),
        *(ROOT / "vagrant").glob("*.md"),
        *(ROOT / "playbooks").glob("*.py"),
        ROOT / "scripts/demo",
    )
)
BLOCK_COMMAND = re.compile(r"^(?: {2,}|\t)?(?:\$ )?((?:fab|overweave) [a-z-].*)$", re.MULTILINE)
"""A command as it is typed: at a prompt or in a block by itself."""
INLINE_COMMAND = re.compile(r"`((?:fab|overweave)\s[^`]+)`")
COMMAND_END = re.compile(r"\s{2,}|\s#\s|\s[|>&;]|;")
"""Where another command, or a remark, begins."""


def find_block_commands(text: str) -> set[str]:
    return {
        COMMAND_END.split(line)[0].strip()
        for line in BLOCK_COMMAND.findall(text)
        if not line.startswith("overweave:")
    }


def find_inline_commands(text: str) -> set[str]:
    return {COMMAND_END.split(" ".join(code.split()))[0].strip() for code in INLINE_COMMAND.findall(text)}


class CommandLine:
    """A parser that reads a command as the program does, without running it."""

    def __init__(self) -> None:
        self.collection = collect(ROOT)
        self.names = set(self.collection.task_names)
        # The user's own in docs/contributing/extend.md.
        self.collection.add_task(fabric.task(name="uptime")(lambda c: None))

    def parse(self, command: str) -> tuple[list[str], set[str]]:
        """The tasks that it calls, and the options that are given to them. Raises `ParseError`."""
        program = OverweaveProgram(
            name="overweave",
            binary="overweave",
            binary_names=["overweave"],
            namespace=self.collection,
            executor_class=FleetExecutor,
            config_class=fabric.Config,
        )
        program.create_config()
        try:
            program.parse_core(shlex.split(command))
            program.parse_collection()
            options = {word for word in program.core.unparsed if word.startswith("--")}
            program.parse_tasks()
        except Exit as e:
            raise (ParseError(e.message) if e.code else e) from None
        return [task.name for task in program.tasks], options


@pytest.fixture(scope="module")
def line():
    return CommandLine()


@pytest.fixture(scope="module")
def lab_tests():
    """The source of the lab tests and the Vagrant test, without the two tests that name every task."""
    source = "".join(path.read_text() for path in (ROOT / "tests/lab").glob("*.py"))
    names_all = r"\ndef (test_task_list_is_complete|test_task_help_shows_inventory_option).*?(?=\n\n\n)"
    source, removed = re.subn(names_all, "", source, flags=re.DOTALL)
    assert removed == 2
    # Quoted like the arguments in a Python test.
    script = " ".join(f'"{word}"' for word in (ROOT / "scripts/test-vagrant").read_text().split())
    return source + script


@pytest.mark.parametrize("page", PAGES)
def test_documented_commands_parse_and_are_covered_by_lab_tests(page, line, lab_tests):
    assert find_command_problems((ROOT / page).read_text(), line, lab_tests) == []


def test_task_help_commands_parse_and_are_covered_by_lab_tests(line, lab_tests):
    text = "\n".join(inspect.getdoc(line.collection[name]) for name in sorted(line.names))
    assert find_command_problems(text, line, lab_tests) == []


def find_command_problems(text, line, lab_tests):
    wrong = []
    for command in sorted(find_block_commands(text) | find_inline_commands(text)):
        words = command.split()
        if command in find_inline_commands(text) and len(words) == 2 and not words[1].startswith("-"):
            # The name of a task in a sentence stands without what the task needs.
            tasks, options = expand_short_names(words[1:], line.names), set()
            if tasks[0] not in line.names:
                wrong.append(f"{command}: there is no such task")
        else:
            try:
                tasks, options = line.parse(command)
            except Exit:
                continue  # It asks for help, or for the version, and for no task.
            except ParseError as e:
                wrong.append(f"{command}: {e}")
                continue
        for task in tasks:
            if not task.startswith("lab.") and not re.search(
                rf'"(?:runbook\.)?{re.escape(task)}"', lab_tests
            ):
                wrong.append(f"{command}: no lab test runs {task}")
        for option in sorted(options):
            if f'"{option}' not in lab_tests and f'"{option[2:]}"' not in lab_tests:
                wrong.append(f"{command}: no lab test gives {option}")
    return wrong


def test_commands_are_extracted_from_blocks_and_inline_code():
    page = """
    $ fab preflight -H host1,host2 | less
    fab trace web db     # containers by name
    overweave: a message, not a command
Say `fab\n  repair --gone ADDRESS`; then `fab status`.
"""
    assert find_block_commands(page) == {"fab preflight -H host1,host2", "fab trace web db"}
    assert find_inline_commands(page) == {"fab repair --gone ADDRESS", "fab status"}


@pytest.mark.parametrize(
    ("command", "why"),
    [
        ("fab trase web db", "there is no task 'trase'"),
        ("fab trace web db --picture x", "trace has no option '--picture'"),
        ("fab trace web", "trace needs TARGET"),
    ],
)
def test_invalid_command_raises_parse_error(line, command, why):
    with pytest.raises(ParseError, match=re.escape(why)):
        line.parse(command)
