"""Refuses the mistakes for which Compose refuses a project. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from graphlib import CycleError, TopologicalSorter
from typing import Any

from .placement import find_dependencies
from .text import INSTALL_HINT, ComposeError, get_location

TOP_KEYS = "configs include models name networks secrets services version volumes"
SERVICE_KEYS = """
    annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset
    credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname
    entrypoint env_file environment expose extends external_links extra_hosts gpus group_add healthcheck
    hostname image init ipc isolation label_file labels links logging mac_address mem_limit mem_reservation
    mem_swappiness memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit
    platform ports post_start pre_start pre_stop privileged profiles provider pull_policy pull_refresh_after
    read_only restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal
    storage_opt sysctls tmpfs tty ulimits use_api_socket user userns_mode uts volumes volumes_from working_dir
"""


def validate_project(model: Mapping[str, Any], documents: Iterable[Mapping[str, Any]]) -> None:
    """Raise `ComposeError` for an unknown key, a name that nothing defines, or a cycle of dependencies."""
    for document in documents:
        _refuse_unknown_keys(document, TOP_KEYS)
    services = model["services"]
    dependencies = {name: find_dependencies(service) for name, service in services.items()}
    for name, service in services.items():
        for definition in service["definitions"]:
            _refuse_unknown_keys(definition.body, SERVICE_KEYS)
        subject = f"{get_location(name, '')}: service {name}"
        if not any(map(service.get, ("image", "build", "provider"))):
            hint = "if the file overrides another one, name both in one option: --compose BASE:OVERRIDE"
            raise ComposeError(f"{subject} has neither `image:` nor `build:`", hint=hint)
        mounts = (service.get("volumes") or {}).values()
        used = {
            "services": [other for other, dependency in dependencies[name].items() if dependency.required],
            "volumes": [str(mount["source"] or "") for mount in mounts if mount.get("type") == "volume"],
            **{section: service.get(section) or () for section in ("secrets", "configs")},
        }
        for section, keys in used.items():
            for key in (key for key in keys if key and "$" not in key and key not in model[section]):
                is_inactive = section == "services" and key in model["inactive"]
                problem = "its profile is not active" if is_inactive else f"`{section}:` does not define it"
                raise ComposeError(f"{subject} needs {key}, and {problem}")
    try:
        TopologicalSorter(dependencies).prepare()
    except CycleError as e:
        cycle = e.args[1]
        raise ComposeError(
            f"{get_location(cycle[0], 'depends_on')}: services depend on each other: {' -> '.join(cycle)}"
        ) from None


def _refuse_unknown_keys(keys: Iterable[str], known: str) -> None:
    words = known.split()
    for key in (key for key in keys if key not in words and not key.startswith("x-")):
        similar = get_close_matches(key[:100], words, 1)
        hint = f"did you mean `{similar[0]}`?" if similar else f"if Compose knows it, {INSTALL_HINT}"
        raise ComposeError(f"{get_location(key, '')}: the key `{key}` is unknown", hint=hint)
