"""Says what a project asks of Compose that `up` does not do across hosts. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from overweave.inventory.compose.normalize import index_settings
from overweave.inventory.compose.text import ComposeError, get_location

HOOK_RESOURCES = ("configs", "env_file", "label_file", "networks", "secrets", "volumes", "volumes_from")
"""The keys by which a `pre_start` hook may need more than its service has."""


def refuse_schedules(model: Mapping[str, Any]) -> None:
    """Raise `ComposeError` for an active job with a schedule. A note would not do for a missed backup."""
    for name in model["scheduled"]:
        raise ComposeError(
            f"{get_location(name, 'jobs')}: the job {name} has a schedule, and Overweave runs no `jobs:`",
            hint="give it a profile that is not active, or make it a service with a profile, and let a timer "
            f"call `overweave run {name}`",
        )


def describe_omissions(model: Mapping[str, Any]) -> Iterator[str]:
    """Yield a note for the jobs, and for each hook with resources of its own."""
    if jobs := model.get("jobs"):
        yield f"the hosts get no `jobs:` ({', '.join(jobs)}): `run` takes only services"
    for name, service in model["services"].items():
        for hook in map(index_settings, service.get("pre_start") or ()):
            if keys := ", ".join(f"`{key}`" for key in HOOK_RESOURCES if key in hook):
                yield f"a `pre_start` hook of {name} has its own {keys}: it finds only what {name} has, too"
