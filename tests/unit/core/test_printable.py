"""No text of a host moves the cursor, forges a line or breaks the encoding of the terminal."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.core.printable import (
    MAX_UNTRUSTED_LENGTH,
    REPLACEMENT,
    escape_unprintable,
    to_safe_line,
    to_safe_text,
)

ANY_TEXT = st.text(st.characters())
SURROGATE_TEXT = st.text(st.characters(codec=None, min_codepoint=0xD7F0, max_codepoint=0xE010))
CONTROLS = st.text("\x00\x07\x08\x1b\x7f\x9b\r\n\t\u2028\u202e\u2066\u200fab[31m")
HOSTILE = ANY_TEXT | SURROGATE_TEXT | CONTROLS


@given(HOSTILE)
def test_single_line_output_is_printable_and_length_limited(text):
    clean = to_safe_line(text)
    assert clean.isprintable()
    assert len(clean) <= MAX_UNTRUSTED_LENGTH
    clean.encode()


@given(HOSTILE)
def test_multiline_output_keeps_no_controls_except_newline_and_tab(text):
    clean = to_safe_text(text)
    assert all(c.isprintable() or c in "\n\t" for c in clean)
    assert len(clean) == len(text)
    assert clean.count("\n") == text.count("\n")
    clean.encode()


@given(HOSTILE)
def test_escaped_text_is_printable_and_encodable(text):
    clean = escape_unprintable(text)
    assert all(c.isprintable() or c in "\n\t" for c in clean)
    clean.encode()


@pytest.mark.parametrize("text", ["", "plain", "ünï", "tab\tand\nline"])
def test_harmless_text_is_unchanged(text):
    assert to_safe_text(text) == text == escape_unprintable(text)


def test_control_characters_are_blanked_replaced_or_escaped():
    assert to_safe_line("a\x1b[31mb\nroot: forged") == "a [31mb root: forged"
    assert to_safe_text("a\x1b[31mb\r\nc") == f"a{REPLACEMENT}[31mb{REPLACEMENT}\nc"
    assert escape_unprintable("a\x1b[31m\udc80\u202e") == "a\\x1b[31m\\udc80\\u202e"


def test_long_text_is_truncated_with_ellipsis():
    assert to_safe_line("x" * 501) == "x" * 498 + " …"
    assert to_safe_line("x" * 500) == "x" * 500
    assert to_safe_line("abc def", 5) == "abc …"
