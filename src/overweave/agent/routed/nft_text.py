"""Formats the parts of an nftables transaction."""

from __future__ import annotations

from typing import TYPE_CHECKING

from overweave.agent.model.routed_config import (
    POLICY_TABLE,
)

if TYPE_CHECKING:
    from collections.abc import Iterable


def format_any_of(values: Iterable[object]) -> str:
    """Format the right side of a match: a single value as it is, and several as a set."""
    texts = list(map(str, values))
    return texts[0] if len(texts) == 1 else f"{{ {', '.join(texts)} }}"


def format_interfaces(names: Iterable[str]) -> str:
    return format_any_of(f'"{name}"' for name in names)


def format_nft_chain(name: str, rules: Iterable[str], type_and_hook: str = "") -> str:
    """Render a chain without its empty rules. ``type_and_hook`` is the type, hook and priority of a base
    chain."""
    head = [f"type {type_and_hook};"] if type_and_hook else []
    return "\n".join((f"chain {name} {{", *head, *filter(None, rules), "}"))


def render_replace_table(name: str, parts: list[str]) -> str:
    """Return the nft commands that replace a table in one transaction, so that no packet meets half of a
    table."""
    return "\n".join((render_delete_table(name), f"table inet {name} {{", *parts, "}\n"))


def render_delete_table(name: str, family: str = "inet") -> str:
    """Return the nft commands that delete a table, whether or not it exists."""
    return f"add table {family} {name}\ndelete table {family} {name}\n"


def render_delete_policy_tables() -> str:
    return render_delete_table(POLICY_TABLE) + render_delete_table(POLICY_TABLE, "bridge")
