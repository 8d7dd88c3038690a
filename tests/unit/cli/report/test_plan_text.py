"""Tests that a printed plan starts with what the user must know before confirming."""

from __future__ import annotations

import contextvars
import io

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
