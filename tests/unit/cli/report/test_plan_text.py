"""Tests that a printed plan starts with what the user must know before confirming."""

from __future__ import annotations

import contextlib
import contextvars
import io
import os

import pytest

from overweave.cli.execution.options import VERBOSITY, Verbosity
from overweave.cli.report import plan_text, terminal
from overweave.remote.steps import Plan, RestartEngine, Stage, WriteFile


def make_file_change(host):
    return WriteFile(host, "a setting is missing", "/etc/x", "new\n", previous="old\n")


PLAN = Plan(
    (
        Stage(
            "settings",
            tuple(
                WriteFile(h, "a setting is missing", "/etc/x", "new\n", previous="old\n")
                for h in ("h1", "h2")
            ),
        ),
        Stage("engines", (RestartEngine("h1", "its unit changed", stops=("web",)),)),
    )
)


def render_plan(plan, loudness=Verbosity.PROGRESS):
    output = io.StringIO()

    def show():
        VERBOSITY.set(loudness)
        terminal.SafeConsole(file=output, width=100).print(plan_text.render_plan(plan, ("h1", "h2")))

    contextvars.copy_context().run(show)
    return output.getvalue()


def test_stages_in_a_row_share_their_title():
    settings, engines = PLAN.stages
    shown = render_plan(Plan((settings, settings, engines, settings)))
    assert shown.startswith("plan, in this order: settings, engines, settings\n")


def test_plan_starts_with_summary_and_hides_file_diffs():
    assert render_plan(PLAN) == (
        "plan, in this order: settings, engines\n"
        "engines that restart: h1\n"
        "running containers that restart or stop: web on h1\n"
        "--verbose shows what changes in files\n"
        "\n"
        "h1\n"
        "  change /etc/x\n"
        "      because a setting is missing\n"
        "  restart the engine, which also restarts web\n"
        "      because its unit changed\n"
        "h2\n"
        "  change /etc/x\n"
        "      because a setting is missing\n"
    )


def test_verbose_plan_shows_file_diffs():
    output = render_plan(PLAN, Verbosity.VERBOSE)
    assert "      -old\n      +new\n" in output
    assert "--verbose" not in output


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        ("shop-web-1 shop-db-1", "stop: shop-web-1, shop-db-1 on node[1-50].fra.example.com"),
        ("shop-web-{n} shop-db-{n}", "shop-db-8 on node8.fra.example.com; and 84 more (--verbose shows all)"),
    ],
)
def test_restarts_on_fifty_hosts_take_few_rows_of_a_terminal(names, expected, monkeypatch):
    steps = tuple(
        RestartEngine(f"node{n}.fra.example.com", "its unit changed", tuple(names.format(n=n).split()))
        for n in range(1, 51)
    )
    monkeypatch.setenv("TERM", "xterm")
    master, slave = os.openpty()
    with open(master), open(slave, "w") as tty, contextlib.redirect_stdout(tty):
        summary = plan_text.render_applied_plan(Plan((Stage("engines", steps),)), [s.host for s in steps])
    output = io.StringIO()
    terminal.SafeConsole(file=output, width=80).print(summary)
    assert len(output.getvalue().splitlines()) <= 10
    assert " ".join(output.getvalue().split()).endswith(expected)
