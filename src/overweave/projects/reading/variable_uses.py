"""Tells the variables that every host needs from those of single services. Pure.

A host's Compose also reads the services of other hosts before it removes them, and gets a placeholder for
their variables. That does only where any text is valid, and where the project's structure does not depend on
it: not in a number, a port, a path, or the name of an image or a network.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from overweave.inventory.compose.normalize import index_settings, interpolate_values
from overweave.inventory.compose.text import Replacement
from overweave.inventory.compose.variables import IS_COMPLETE, find_variable_names

from .variables import PLACEHOLDER

TEXT, WORDS = "text", "words"
"""Any text is valid there. Only a list of WORDS may have an entry twice."""
ANY_KEY = "*"
Rule = str | Mapping[str, Any] | None
"""What stands in a value, or in each of its keys. None is for all that every host needs."""

_COMMAND = dict.fromkeys(("command", "entrypoint"), WORDS)
_HOOK = _COMMAND | dict.fromkeys(("environment", "user", "working_dir"), TEXT)
_BUILD_TEXTS = "args cache_from cache_to context dockerfile_inline extra_hosts labels target"
_SERVICE_TEXTS = """
    annotations credential_spec dns dns_opt dns_search domainname extra_hosts hostname labels logging
    storage_opt sysctls user working_dir
"""
_SERVICE = {
    **_COMMAND,
    **dict.fromkeys(_SERVICE_TEXTS.split(), TEXT),
    **dict.fromkeys(("pre_start", "post_start", "pre_stop"), _HOOK),
    "build": dict.fromkeys(_BUILD_TEXTS.split(), TEXT),
    "deploy": {"labels": TEXT},
    "environment": WORDS,
    "healthcheck": {"test": WORDS},
    "provider": {"options": WORDS},
}
_RESOURCES = {
    "configs": {"content": TEXT},
    "volumes": {"labels": TEXT, "driver_opts": {ANY_KEY: TEXT, "type": None, "device": None}},
}
_SECTIONS = {"services": _SERVICE, "jobs": _SERVICE, **_RESOURCES}
_DOCUMENT = {section: {ANY_KEY: rule} for section, rule in _SECTIONS.items()}
Resource = tuple[str, str]
"""A section such as `volumes:`, and a key in it."""


def find_common_variables(documents: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return the variables whose values every host needs."""
    return find_variable_names([part for document in documents for part in _list_common(document, _DOCUMENT)])


def _list_common(value: Any, rule: Rule) -> Iterator[object]:
    """Yield the parts of a value in which no placeholder may stand."""
    value = value.value if isinstance(value, Replacement) else value
    if isinstance(rule, str):
        yield from _list_lookalikes(value) if rule == TEXT and isinstance(value, list) else ()
    elif rule and isinstance(value, dict):
        for key, inner in value.items():
            is_extension = str(key).startswith("x-") and ANY_KEY not in rule
            yield from () if is_extension else _list_common(inner, rule.get(key, rule.get(ANY_KEY)))
    elif rule and isinstance(value, list):
        yield from (part for entry in value for part in _list_common(entry, rule))
    elif not (rule and "context" in rule):  # `build: URL` is short for its context.
        yield value


def _list_lookalikes(entries: list[Any]) -> list[Any]:
    """Return the entries of a list that placeholders would make equal."""
    variables = dict.fromkeys(find_variable_names(entries), PLACEHOLDER) | {IS_COMPLETE: ""}
    texts = [*map(str, interpolate_values(entries, variables, strict=False))]
    counts = Counter(texts)
    return [entry for entry, text in zip(entries, texts, strict=True) if counts[text] > 1]


def find_resource_variables(documents: Iterable[Mapping[str, Any]]) -> dict[Resource, set[str]]:
    """Return the variables of those configs and volumes that have any."""
    found: dict[Resource, set[str]] = {}
    for document in documents:
        for section in _RESOURCES:
            for key, entry in index_settings(document.get(section)).items():
                if names := find_variable_names(entry):
                    found.setdefault((section, str(key)), set()).update(names)
    return found


def list_resources(body: Mapping[str, Any]) -> set[Resource]:
    """Return the configs and volumes of a service, as our loader or as Compose describes it."""
    configs = (entry["source"] if isinstance(entry, dict) else entry for entry in body.get("configs") or ())
    mounts = body.get("volumes") or ()
    mounts = mounts.values() if isinstance(mounts, dict) else mounts
    volumes = (mount.get("source") for mount in mounts if mount.get("type") == "volume")
    return {*(("configs", str(key)) for key in configs), *(("volumes", str(key)) for key in volumes)}
