"""Tests that both programs answer a wrong command line with the closest match and exit code 2."""

from __future__ import annotations

import contextlib
import contextvars
import io
import shlex
from pathlib import Path

import fabric
import pytest
from fabric.main import Fab
from invoke import Collection

from overweave import __version__
from overweave.cli.execution.executor import FleetExecutor
from overweave.cli.execution.options import HELP
from overweave.cli.fabric_program import OverweaveProgram
from overweave.cli.program import adopt
from overweave.cli.shell import typos
from overweave.cli.shell.collection import collect

ROOT = Path(__file__).parents[4]


def make_program(words=None):
    return OverweaveProgram(
        name="overweave",
        binary="overweave",
        binary_names=["overweave"],
        namespace=collect(ROOT, words),
        executor_class=FleetExecutor,
        config_class=fabric.Config,
    )


def parse_line(line):
    """Return the program once it has parsed a command line. Raises `Exit` for a mistake."""
    words = shlex.split(line)
    program = make_program(words)
    program.create_config()
    program.parse_core(["overweave", *words])
    program.parse_collection()
    program.parse_tasks()
    return program


def run_cli(*words, custom_program=None):
    """Run a command line in this process, and return the exit code, stdout and stderr."""
    program = custom_program or make_program()
    out, err = io.StringIO(), io.StringIO()
    with (
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
        pytest.raises(SystemExit) as ended,
    ):
        contextvars.copy_context().run(program.run, [program.binary, *words])
    return ended.value.code or 0, out.getvalue(), err.getvalue()


LIST_HINT = "`overweave --list all` shows all tasks"
NETWORKS_HELP_HINT = "`overweave --help networks` shows all options"
USAGE_HINT = "shows how it is called"


@pytest.mark.parametrize(
    ("words", "said", "next_step"),
    [
        ("deploy-over", "there is no task 'deploy-over'", f"did you mean deploy-overlay? {LIST_HINT}"),
        ("deploi-overlay", "there is no task 'deploi-overlay'", f"did you mean deploy-overlay? {LIST_HINT}"),
        ("lab", "there is no task 'lab'", f"did you mean lab.box or lab.down or lab.fault? {LIST_HINT}"),
        ("kubernetes", "there is no task 'kubernetes'", LIST_HINT),
        ("networks extra", "there is no task 'extra'", LIST_HINT),
        ("--help statsu", "there is no task 'statsu'", f"did you mean status? {LIST_HINT}"),
        ("networks --tre", "networks has no option '--tre'", f"did you mean --tree? {NETWORKS_HELP_HINT}"),
        (
            "networks --inventry x",
            "networks has no option '--inventry'",
            f"did you mean --inventory? {NETWORKS_HELP_HINT}",
        ),
        ("networks -x", "networks has no option '-x'", NETWORKS_HELP_HINT),
        (
            "--host a status",
            "overweave has no option '--host'",
            "did you mean --hosts? `overweave help options` shows all options",
        ),
        (
            "-H",
            "--hosts needs a value: Comma-separated host name(s) to execute tasks against.",
            f"`overweave help options` {USAGE_HINT}",
        ),
        (
            "networks --inventory",
            f"--inventory needs a value: {HELP['inventory']}",
            f"`overweave --help networks` {USAGE_HINT}",
        ),
        (
            "add-host",
            "add-host needs HOST",
            "as in `overweave add-host HOST`; `overweave --help add-host` shows its options",
        ),
        (
            "trace web",
            "trace needs TARGET",
            "as in `overweave trace SOURCE TARGET`; `overweave --help trace` shows its options",
        ),
        (
            "validate-overlay --repeat x",
            "--repeat: 'x' is not a number",
            "`overweave --help TASK` shows its options",
        ),
        (
            "validate-overlay --timeout=1s",
            "--timeout: '1s' is not a number",
            "`overweave --help TASK` shows its options",
        ),
        ("status --quiet --verbose", "--quiet and --verbose contradict each other", "choose one of them"),
    ],
)
def test_usage_error_names_mistake_and_suggests_next_step(words, said, next_step):
    assert run_cli(*words.split()) == (2, "", f"overweave: {said}\n  -> {next_step}\n")


def make_stock_fab():
    program = Fab(
        name="Fabric", binary="fab", namespace=Collection(loaded_from=ROOT), config_class=fabric.Config
    )
    adopt(program)
    return program


def test_unknown_task_run_through_fabric_cli_gets_usage_error_suggesting_fab_list():
    assert run_cli("deploy-over", custom_program=make_stock_fab()) == (
        2,
        "",
        "overweave: there is no task 'deploy-over'\n"
        "  -> did you mean deploy-overlay? `fab --list all` shows all tasks\n",
    )


CONFIG_FIX_HINT = (
    "  -> it is in ~/.fabric.yaml, fabric.yaml, ~/.ssh/config, and in what -f and -S name: "
    "fix it, or move it away\n"
)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a: [b\n", 'while parsing a flow sequence in "{file}", line 1, column 4 expected'),
        ("hello\n", "'str' object has no attribute 'items'"),
        ("sudo: 3\n", "Can't cleanly merge <class 'dict'>"),
    ],
)
def test_malformed_fabric_config_is_usage_error(tmp_path, monkeypatch, text, said):
    file = tmp_path / ".fabric.yaml"
    file.write_text(text)
    monkeypatch.setenv("HOME", str(tmp_path))
    status, out, err = run_cli("--list")
    assert (status, out) == (2, "")
    expected = f"overweave: the configuration of Fabric or ssh can't be read: {said.format(file=file)}"
    assert err.startswith(expected)
    assert err.endswith(CONFIG_FIX_HINT)


@pytest.mark.parametrize("made", [lambda: None, make_stock_fab], ids=["ours", "the stock one"])
@pytest.mark.parametrize(
    ("option", "text", "said"),
    [
        ("-S", "Match foo\n", "Missing parameter to Match 'foo' keyword"),
        ("-S", None, "[Errno 2] No such file or directory: '{file}'"),
        ("-f", "a: 'b", 'while scanning a quoted scalar in "{file}", line 1, column 4'),
    ],
)
def test_bad_config_file_given_by_option_is_usage_error(tmp_path, option, text, said, made):
    file = tmp_path / "x.yaml"
    if text is not None:
        file.write_text(text)
    status, out, err = run_cli(option, str(file), "status", custom_program=made())
    assert (status, out) == (2, "")
    assert said.format(file=file) in err
    assert err.endswith(CONFIG_FIX_HINT)


def test_usage_error_strips_terminal_escapes():
    assert "\x1b" not in run_cli("a\x1b[31m")[2]


def test_version_option_prints_name_and_version():
    assert run_cli("--version") == (0, f"overweave {__version__}\n", "")


def test_typo_suggestions_match_by_prefix_or_similarity():
    assert typos.find_nearest_names("store-", ["store-b", "status", "store-a"]) == ["store-a", "store-b"]
    assert typos.find_nearest_names("stats", ["status", "store"]) == ["status"]
    assert typos.find_nearest_names("", []) == []
