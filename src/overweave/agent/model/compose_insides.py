"""What Overweave assumes of Compose's insides: its labels, names, options and messages. Pure.

They hold from Compose 2.24.4 to 5.8.1, and `tests/contract/test_compose_engine.py` tries them on a real one.
Its keys are in `inventory/compose/keys.py`, and `read_definition` in `shapes.py` knows their form in JSON.
"""

from __future__ import annotations

import re

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from typing import Literal

    Label = Literal[
        "project",
        "service",
        "network",
        "volume",
        "container-number",
        "config-hash",
        "depends_on",
        "oneoff",
        "hook",
        "replace",
        "project.working_dir",
        "project.config_files",
        "project.environment_file",
    ]
    """The labels that Overweave reads or writes, without the `COMPOSE_PREFIX`.

    - ``project`` and ``service`` are also on the images that Compose builds, and so on their containers.
    - ``network`` and ``volume`` have the key in the files. Compose takes what has that and ``project`` for
      its own, and compares nothing if ``config-hash`` is missing.
    - ``config-hash`` is never computed here. It is equal for two containers with the same settings.
    """

COMPOSE_PREFIX = "com.docker.compose."
JOB_LABEL = "com.docker.job.id"
"""The engine gives it to each run of an entry of `jobs:`, to which Compose gives the labels of a replica."""
UP_WORDS = ("up", "--no-build", "--pull=never")
"""Starts services with the images that a host has."""
RESOLVE_WORDS = ("config", "--format=json")
"""Prints the resolved project, with each dollar doubled."""
RECREATION = re.compile(r"Container (\S+)\s+Recreate")
"""Finds the containers that `--dry-run up` would replace."""


def name_label(label: Label) -> str:
    return COMPOSE_PREFIX + label


PROJECT_LABEL, SERVICE_LABEL = name_label("project"), name_label("service")
COMPOSE_KEY_LABEL = name_label("network")


def is_one_off(labels: Mapping[str, str]) -> bool:
    """Return whether Compose has made a container for one command: that of `run`, of a `pre_start` hook, or
    of a job. It has the label of a service, but is none of its replicas."""
    return labels.get(name_label("oneoff")) == "True" or name_label("hook") in labels or JOB_LABEL in labels


def is_replica(labels: Mapping[str, str]) -> bool:
    """Return whether Compose has made a container for a service."""
    return labels.get(name_label("oneoff")) == "False" and not is_one_off(labels)


def name_first_replica(project: str, service: str) -> str:
    return f"{project}-{service}-1"


def make_replica_pattern(project: str, service: str) -> str:
    """Return the pattern for the usual names of a service's containers. Compose 1 has used underscores."""
    return rf"{re.escape(project)}[-_]{re.escape(service)}[-_]\d+"


def find_final_name(name: str, labels: Mapping[str, str]) -> str:
    """Return the name that Compose has yet to give a container; "" if it has its own.

    Compose creates a successor under its predecessor's short ID and name, and renames it last.
    """
    prefix, _, rest = name.partition("_")
    is_short_id = len(prefix) == 12 and not prefix.strip("0123456789abcdef")
    return rest if is_short_id and name_label("replace") in labels else ""


def lacks_service_alias(name: str, service: str, aliases: Collection[str]) -> bool:
    """Return whether a container's aliases on a network show `use_service_name_alias: false`. Compose always
    gives it its own ``name``, and a connection by hand gives it neither."""
    return name in aliases and service not in aliases


def parse_dependencies(text: str) -> dict[str, tuple[str, bool]]:
    """Return the condition and the `restart` of each service in the label `depends_on`. Older versions write
    only the name."""
    entries = ((*entry.split(":"), "", "") for entry in text.split(",") if entry)
    return {service: (condition, restart == "true") for service, condition, restart, *_ in entries}
