"""A plan begins with what somebody has to know before a yes."""

from __future__ import annotations

import contextvars
import io

from overweave.cli.options import LOUDNESS, Loudness
from overweave.cli.report import terminal, text
from overweave.remote.steps import Plan, RestartEngine, Stage, WriteFile


def changed(host):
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


def shown(plan, loudness=Loudness.PROGRESS):
    output = io.StringIO()

    def show():
        LOUDNESS.set(loudness)
        terminal.SafeConsole(file=output, width=100).print(text.plan(plan, ("h1", "h2")))

    contextvars.copy_context().run(show)
    return output.getvalue()


def test_its_summary_comes_first_and_files_are_not_shown():
    assert shown(PLAN) == (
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


def test_verbose_shows_what_changes_in_files():
    told = shown(PLAN, Loudness.VERBOSE)
    assert "      -old\n      +new\n" in told
    assert "--verbose" not in told
