"""The shared keys with which a fleet's agents, or its monitors, authenticate each other."""

from __future__ import annotations

import contextlib

MIN_KEY_BYTES = 16
SPARE_KEYS_SUFFIX = ".spare"
"""The suffix of the file with the old and the new key, which both count during a rotation."""


class KeyFiles:
    """The files with the secret by which hosts authenticate each other, and the spare keys accepted during a
    rotation. They are read at each use, so a rotation needs no restart."""

    def __init__(self, path: str) -> None:
        self._path, self._own = path, _read_key(path)
        if not self._own:
            raise SystemExit(f"the key in {path} is missing or too short: run `overweave deploy-overlay`")

    def read(self) -> tuple[bytes, ...]:
        """Return the signing key, followed by the spare keys that are also accepted. If the signing key's
        file is damaged, its last good value is used."""
        self._own = _read_key(self._path) or self._own
        return (self._own, *filter(_is_long_enough_key, _read_key(self._path + SPARE_KEYS_SUFFIX).split()))


def _is_long_enough_key(text: bytes) -> bool:
    return len(text) >= MIN_KEY_BYTES


def _read_key(path: str) -> bytes:
    with contextlib.suppress(OSError), open(path, "rb") as file:
        if _is_long_enough_key(text := file.read().strip()):
            return text
    return b""
