"""The only place that fills templates."""

from __future__ import annotations

from functools import cache, lru_cache
from importlib import resources
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import jinja2


@cache
def read_bundled_script(path: str) -> str:
    """Return a script or another text file of this package, by its path below ``src/overweave``."""
    return (resources.files("overweave") / path).read_text(encoding="utf-8")


@lru_cache(maxsize=1)
def _get_jinja_environment() -> jinja2.Environment:
    # Most commands fill no template, and this takes 20 ms to load.
    import jinja2

    # Unit files and JSON are not HTML, so escaping would corrupt them.
    return jinja2.Environment(  # noqa: S701
        loader=jinja2.FunctionLoader(read_bundled_script),
        undefined=jinja2.StrictUndefined,
        keep_trailing_newline=True,
        trim_blocks=True,
        lstrip_blocks=True,
    )


def render_template(template: str, **values: object) -> str:
    """Fill the template at this path below ``src/overweave``. A missing value is a bug, and raises."""
    return _get_jinja_environment().get_template(template).render(**values)


def render_template_text(text: str, **values: object) -> str:
    """Fill a template that is given as text. A missing value raises."""
    return _get_jinja_environment().from_string(text).render(**values)
