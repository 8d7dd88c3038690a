"""What pictures share: their frame, and colours for light and dark screens."""

from __future__ import annotations

from collections.abc import Iterable
from xml.sax.saxutils import escape

from overweave.core.printable import to_safe_line

COLOURS = """
:root { color-scheme: light dark; }
svg { --page: #ffffff; --host: #f3f5f8; --space: #ffffff; --node: #f7f9fc; --edge: #c3ccd8; --text: #17202c;
  --soft: #5b6778; --way: #1a73c9; --bad: #c62828; --bad-node: #fdecec; --good: #1f8a4c; }
@media (prefers-color-scheme: dark) { svg { --page: #12161c; --host: #1a2029; --space: #212934;
  --node: #2a3441; --edge: #45525f; --text: #e8edf3; --soft: #9eabba; --way: #64b0f4; --bad: #ff7b72;
  --bad-node: #40222a; --good: #5fd08c; } }
text { font: 13px system-ui, -apple-system, "Segoe UI", "DejaVu Sans", sans-serif; fill: var(--text); }
"""


def escape_svg_text(text: object, limit: int) -> str:
    """Return untrusted text as one XML-escaped line, cut to ``limit`` characters before escaping."""
    return escape(to_safe_line(text, limit))


def build_svg_document(style: str, width: float, height: float, parts: Iterable[str]) -> str:
    body = "\n".join(parts)
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width:g} {height:g}" width="{width:g}" '
        f'height="{height:g}" role="img">\n<style>{COLOURS}{style}</style>\n'
        f'<rect class="page" width="{width:g}" height="{height:g}"/>\n{body}\n</svg>\n'
    )
