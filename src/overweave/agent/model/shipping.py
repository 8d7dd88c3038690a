"""The terms in which the tool and a host compare a project's files.

A wanted file is [signature, mode, owner, group]. A *scope* is a mounted path, or a file that Compose reads.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypedDict

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

FOLDER, LINK, SPECIAL = "folder", "link:", "special"
"""Signatures. That of a regular file is the digest of its content."""
CONTROL, READ_ONLY, WRITABLE, DATABASE, ABSENT = "control", "read-only", "writable", "database", "absent"
"""The kinds of scopes. A DATABASE is left alone once a container has written in it, and an ABSENT one
always."""
WRITE, DELETE, KEEP, RECORD = "write", "delete", "keep", "record"
REPLACE, SET_ASIDE = "replace", "set aside"
"""Like WRITE and DELETE, but the host's file is kept beside its scope."""
LEFT_OVER = "left over"
"""The user no longer has the file, and it stays, because it is in a writable mount."""
DATA_SUFFIXES = (".db", ".sqlite", ".sqlite3", ".log", ".sock")


class NamedPaths(TypedDict, total=False):
    """The paths on a host that the user wants replaced and deleted, whoever has written them."""

    replaced: list[str]
    deleted: list[str]


def list_scopes(path: str, scopes: Container[str]) -> list[str]:
    """Return the scopes that contain a path, the outermost first."""
    parts = path.split("/")
    return [scope for count in range(2, len(parts) + 1) if (scope := "/".join(parts[:count])) in scopes]


def list_writable(scopes: Mapping[str, str]) -> list[str]:
    """Return the scopes in which a container may write, as far as the user's files tell."""
    return [path for path, kind in scopes.items() if kind in (WRITABLE, DATABASE, ABSENT)]


def find_affected(
    actions: Mapping[str, str], scopes: dict[str, str], users: dict[str, list[str]]
) -> set[str]:
    """Return the services that see a changed file. Compose's own files count only if mounted by name."""
    changed = (path for path, action in actions.items() if action in (WRITE, DELETE, REPLACE, SET_ASIDE))
    seen = {
        scope
        for path in changed
        for scope in ([path] if scopes.get(path) == CONTROL else list_scopes(path, users))
    }
    return {service for scope in seen for service in users.get(scope, ())}
