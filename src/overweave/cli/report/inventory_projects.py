"""Writes Compose projects into the text of an inventory."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from pathlib import Path

from overweave.core.compose import ComposeSource

from .yaml_values import format_yaml_value

PROJECT_LIST = re.compile(r"^compose:.*\n(?:(?:(?:#.*|\r?)\n)*[ -].*\n)*", re.MULTILINE)
"""The key ``compose`` with its entries, without the comments that follow them."""


def format_projects(sources: Iterable[ComposeSource], folder: Path) -> str:
    """Return the key ``compose`` for an inventory in this folder."""
    return "\n".join(("", "compose:", *_format_project_entries(sources, folder), ""))


def insert_projects(text: str, sources: Iterable[ComposeSource], folder: Path) -> str:
    """Return an inventory's text with further projects at the end of its list. That suits YAML's usual
    style, so the caller must read the result."""
    newline = "\r\n" if "\r\n" in text else "\n"
    text += "" if text.endswith("\n") else newline
    if not (found := PROJECT_LIST.search(text)):
        return text + format_projects(sources, folder).replace("\n", newline)
    indent = first[1] if (first := re.search(r"^( *)- ", found[0], re.MULTILINE)) else "  "
    lines = (f"{indent}{line[2:]}{newline}" for line in _format_project_entries(sources, folder))
    return text[: found.end()] + "".join(lines) + text[found.end() :]


def _format_project_entries(sources: Iterable[ComposeSource], folder: Path) -> list[str]:
    lines = []
    for source in sources:
        file, *overrides = (
            format_yaml_value(os.path.relpath(path, folder)) for path in (source.file, *source.overrides)
        )
        lines.append(f"  - file: {file}")
        lines += [f"    overrides: [{', '.join(overrides)}]"] if overrides else []
        lines += [f"    project: {format_yaml_value(source.project)}"] if source.project else []
        env_files = (format_yaml_value(os.path.relpath(path, folder)) for path in source.env_files)
        for key, values in (
            ("env_files", list(env_files)),
            ("profiles", list(map(format_yaml_value, source.profiles))),
            ("fleet_socket", list(map(format_yaml_value, source.fleet_socket or ()))),
            ("separate_data", list(map(format_yaml_value, source.separate_data))),
        ):
            lines += [f"    {key}: [{', '.join(values)}]"] if values else []
    return lines
