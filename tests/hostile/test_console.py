"""Text from hosts never reaches the terminal unsanitized, in reports, progress lines or errors."""

from __future__ import annotations

import io

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.table import Table
from rich.text import Text
from tests.unit.cli.report.fleets import make_hostile_proof

from overweave.checks.status import HostState, State
from overweave.cli.execution.executor import _format_with_notes
from overweave.cli.report import findings_text, plan_text, text
from overweave.cli.report.proof import matrix as matrix_text
from overweave.cli.report.terminal import SafeConsole
from overweave.core.errors import CommandFailed, EngineError
from overweave.core.findings import Finding, Preflight, Severity
from overweave.remote.steps import Plan, RestartEngine, Stage, WriteFile

HOSTILE_STRINGS = [
    "\x1b[31mred\x1b[0m",
    "\x1b]0;title\x07",
    "a\x9b2Jb",
    "a\rforged",
    "\u202eesrever\u2066",
    "half \udcff\ud800",
    "[red]markup[/red] [/] [link=http://x]y[/link]",
    ":smiley: :boom:",
    "\x00\x08\x7f",
]
HOSTILE = st.sampled_from(HOSTILE_STRINGS) | st.text(st.characters(codec=None), max_size=30)


def render_to_string(renderable, **more):
    file = io.StringIO()
    SafeConsole(file=file, width=200, **more).print(renderable)
    return file.getvalue()


def is_terminal_safe(output):
    output.encode()
    return all(c.isprintable() or c in "\n\t" for c in output)


@given(HOSTILE)
def test_console_sanitizes_strings_texts_and_table_cells(word):
    table = Table(word)
    table.add_row(word)
    table.add_row(Text(word))
    for renderable in (word, Text(word), table, Text.assemble(("a", "bold"), word)):
        assert is_terminal_safe(render_to_string(renderable))


@pytest.mark.parametrize("word", ["[red]x[/red]", ":smiley:", "[/]", "[link=http://x]y[/link]", "[[x]]"])
def test_markup_and_emoji_codes_are_printed_literally(word):
    table = Table(word, box=None)
    assert render_to_string(word) == f"{word}\n"
    assert render_to_string(table).split()[0] == word


def test_console_keeps_own_colours_and_neutralizes_injected_escapes():
    output = render_to_string(
        Text.assemble(("ok", "green"), "\x1b[31mx\x1b]0;t\x07"), force_terminal=True, color_system="standard"
    )
    assert output == "\x1b[32mok\x1b[0m\ufffd[31mx\ufffd]0;t\n", "Rich itself drops the bell"


@given(HOSTILE)
def test_reports_contain_no_control_characters(word):
    matrix = make_hostile_proof(word)
    finding = Finding(word, Severity.ERROR, word, word, word, word, word)
    plan = Plan((Stage(word, (RestartEngine(word, word, (word,)), WriteFile(word, word, word, word))),))
    state = State((HostState(word, word, word, False, 0, word),), word, ((word,),), (word,))
    for report in (
        matrix_text.matrix(matrix),
        findings_text.render_preflight(Preflight((word,), (finding,), 1.0)),
        plan_text.render_plan(plan, [word]),
        text.render_status(state, has_store=True),
    ):
        assert is_terminal_safe(render_to_string(report))


@given(HOSTILE)
def test_error_messages_contain_no_control_characters(word):
    for e in (EngineError(word, host=word, hint=word), CommandFailed(word, 1, word)):
        e.add_note(word)
        assert is_terminal_safe(_format_with_notes(f"overweave: {e}", e))


def test_sanitized_error_keeps_line_breaks():
    e = CommandFailed("x", 1, "a\nb\x1b[0m")
    e.add_note("log: /p")
    assert _format_with_notes(str(e), e) == (
        "`x` ended with exit code 1:\n"
        "    a\n"
        "    b\ufffd[0m\n"
        "  -> fix the cause, then run the same command again: it continues from there\n"
        "log: /p"
    )
