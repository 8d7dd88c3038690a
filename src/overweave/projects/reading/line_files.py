"""Refuses the env files and label files that the hosts' Compose would not read as their author does."""

from __future__ import annotations

import contextlib
import json
import re
from pathlib import Path
from shlex import quote

from overweave.inventory.compose.text import MAX_FILE_BYTES, ComposeError

from .model import Bundle


def require_readable_line_files(bundle: Bundle) -> None:
    """Raise `ComposeError` for such a file among those that are shipped as they are. The project's own
    variables are not: each host gets them in a file that we write."""
    formats: dict[object, object] = dict.fromkeys(bundle.variables.included)
    for service in bundle.services.values():
        formats |= dict.fromkeys(service.body.get("label_file") or ())
        formats |= {path: entry.get("format") for path, entry in (service.body.get("env_file") or {}).items()}
    for path, kind in formats.items():
        if isinstance(path, Path) and path.is_file():
            # The reader has reported one that is needed and can't be opened.
            with contextlib.suppress(OSError), path.open("rb") as file:
                _require_readable(path, file.read(MAX_FILE_BYTES), is_raw=kind == "raw")


def _require_readable(path: Path, data: bytes, *, is_raw: bool) -> None:
    encoding, word = json.detect_encoding(data).upper(), quote(str(path))
    if not encoding.startswith("UTF-8"):
        source = encoding.replace("-LE", "LE").replace("-BE", "BE")
        raise ComposeError(
            f"{path} is in {encoding[:6]}, which Compose does not read",
            hint=f"save it as UTF-8; `iconv -f {source} -t UTF-8 {word}` prints it so",
        )
    if b"\n" not in data.rstrip() and b"\r" in data.strip():
        raise ComposeError(
            f"{path} has only carriage returns between its lines, so Compose would take them for one",
            hint=f"save it with line feeds; `tr '\\r' '\\n' < {word}` prints it so",
        )
    text = data.decode(errors="surrogateescape")
    if is_raw and (odd := re.search("[\udc80-\udcff]", text)):
        line = text.count("\n", 0, odd.start()) + 1
        raise ComposeError(
            f"{path}, line {line}: this is not UTF-8, which Compose needs for `format: raw`",
            hint=f"save it as UTF-8; `iconv -f WINDOWS-1252 -t UTF-8 {word}` converts one from Windows",
        )
