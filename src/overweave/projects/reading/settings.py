"""Reads the texts that configure a service: its variables, its command, its labels, and its small files."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from overweave.agent.model.shipping import has_content
from overweave.agent.project.containers.reliance import MAX_SETTINGS_BYTES
from overweave.inventory.compose.text import ComposeError

from .local_files import Tree
from .model import Bundle

MAX_FILES = 100
"""A mounted folder with more is a program or its data, and no settings."""


def read_settings(bundle: Bundle, name: str) -> Iterator[tuple[str, str]]:
    """Yield what to call each setting of a service, and its text. That may have secrets."""
    service = bundle.services[name]
    variables = next((part for part in bundle.parts if name in part.services), bundle).variables
    for key, value in (*service.environment.items(), *variables.get_values(service.variables).items()):
        yield f"the variable {key}", str(value or "")
    for key, value in service.labels.items():
        yield f"the label {key}", value
    for definition in service.body["definitions"]:
        yield "the command", str([definition.body.get(key) for key in ("entrypoint", "command")])
    trees = {**{mount.path: mount.tree for mount in service.mounts.values()}, **service.attached}
    for top, tree in trees.items():
        for path, text in _read_small_files(tree):
            yield f"the file {top if path == '.' else f'{top}/{path}'}", text


def _read_small_files(tree: Tree) -> Iterator[tuple[str, str]]:
    for path, file in tree.items() if len(tree) <= MAX_FILES else ():
        # The step that ships a file reports one that can't be read.
        with contextlib.suppress(ComposeError):
            data = next(file.read_chunks(), b"") if has_content(file.signature) else b""
            if 0 < len(data) < MAX_SETTINGS_BYTES and b"\0" not in data:
                yield path, data.decode(errors="replace")
