"""The only place that fills templates."""

from __future__ import annotations

from functools import cache, lru_cache
from importlib import resources
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import jinja2


@cache
def script(name: str) -> str:
    """A script or style sheet from ``src/overweave/core/templates``, unchanged."""
    return (resources.files("overweave.core") / "templates" / name).read_text(encoding="utf-8")


@lru_cache(maxsize=1)
def _environment() -> jinja2.Environment:
    # Most commands fill no template, and this takes 20 ms to load.
    import jinja2

    # Unit files and JSON are not HTML, so escaping would corrupt them.
    return jinja2.Environment(  # noqa: S701
        loader=jinja2.PackageLoader("overweave.core"),
        undefined=jinja2.StrictUndefined,
        keep_trailing_newline=True,
        trim_blocks=True,
        lstrip_blocks=True,
    )


def render(template: str, **values: object) -> str:
    """A filled template from ``src/overweave/core/templates``. A missing value is a bug, and raises."""
    return _environment().get_template(template).render(**values)


def fill(text: str, **values: object) -> str:
    """The same for the text of a template."""
    return _environment().from_string(text).render(**values)
