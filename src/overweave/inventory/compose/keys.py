"""The keys of Compose files, and the search for others. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from typing import Any

from overweave.core.printable import to_safe_line

from .text import Replacement, get_location

TOP, SERVICE, NETWORK = "", "services.*", "networks.*"
_HOOK = "command environment privileged user working_dir"
_ATTACHMENT = "gid mode source target uid"
_UPDATE = "delay failure_action max_failure_ratio monitor order parallelism"
_SOURCE = "environment external file labels name template_driver"
_SERVICE = """
    annotations attach blkio_config build cap_add cap_drop cgroup cgroup_parent command configs container_name
    cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset
    credential_spec depends_on deploy develop device_cgroup_rules devices dns dns_opt dns_search domainname
    entrypoint env_file environment expose extends external_links extra_hosts gpus group_add healthcheck
    hostname image init ipc isolation label_file labels links logging mac_address mem_limit mem_reservation
    mem_swappiness memswap_limit models network_mode networks oom_kill_disable oom_score_adj pid pids_limit
    platform ports post_start pre_start pre_stop privileged profiles provider pull_policy pull_refresh_after
    read_only restart runtime scale secrets security_opt shm_size stdin_open stop_grace_period stop_signal
    storage_opt sysctls tmpfs tty ulimits umask use_api_socket user userns_mode uts volumes volumes_from
    working_dir
"""
_SERVICE_PARTS = {
    "build": """
        additional_contexts args cache_from cache_to context dockerfile dockerfile_inline entitlements
        extra_hosts isolation labels network no_cache no_cache_filter platforms privileged provenance pull
        sbom secrets shm_size ssh tags target ulimits
    """,
    "build.secrets": _ATTACHMENT,
    "configs": _ATTACHMENT,
    "depends_on.*": "condition required restart",
    "deploy": """
        endpoint_mode labels mode placement replicas resources restart_policy rollback_config update_config
    """,
    "deploy.update_config": _UPDATE,
    "devices": "permissions source target",
    "env_file": "format path required",
    "extends": "file service",
    "healthcheck": "disable interval retries start_interval start_period test timeout",
    "networks.*": """
        aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address
        priority use_service_name_alias
    """,
    "ports": "app_protocol host_ip mode name protocol published target",
    "pre_start": f"{_SERVICE} per_replica",
    "pre_stop": _HOOK,
    "secrets": _ATTACHMENT,
    "volumes": "bind consistency image read_only source target tmpfs type volume",
    "volumes.bind": "create_host_path propagation recursive selinux",
    "volumes.volume": "labels nocopy subpath",
}
KEYS = {
    TOP: "configs include jobs models name networks secrets services version volumes",
    SERVICE: _SERVICE,
    **{f"{SERVICE}.{path}": keys for path, keys in _SERVICE_PARTS.items()},
    NETWORK: "attachable driver driver_opts enable_ipv4 enable_ipv6 external internal ipam labels name",
    "networks.*.external": "name",
    "networks.*.ipam": "config driver options",
    "networks.*.ipam.config": "aux_addresses gateway ip_range subnet",
    "volumes.*": "driver driver_opts external labels name",
    "volumes.*.external": "name",
    "secrets.*": f"{_SOURCE} driver driver_opts",
    "configs.*": f"{_SOURCE} content",
    "include": "env_file path project_directory",
}
"""The keys of each mapping that Overweave reads, by its path. A star stands for a name of the user's, and the
entries of a list have the list's path."""
MISTAKE_SIMILARITY = 0.88
"""`intenal` is more like `internal` than this, and Compose's `pre_start` less like its older `restart`."""


def list_unknown_keys(keys: Iterable[str], path: str) -> list[str]:
    known = KEYS[path].split()
    return [key for key in keys if key not in known and not key.startswith("x-")]


def is_mistaken_key(key: str) -> bool:
    """Return whether an unknown key is a known one, misspelt or misplaced, rather than a newer Compose's."""
    return bool(get_close_matches(key[:100], " ".join(KEYS.values()).split(), 1, MISTAKE_SIMILARITY))


def suggest_key(key: str, path: str) -> str:
    """Return a question with the known key that is most like this one; "" if none is."""
    similar = get_close_matches(key[:100], KEYS[path].split(), 1)
    return f"did you mean `{similar[0]}`?" if similar else ""


def describe_unknown_keys(documents: Iterable[Any]) -> list[str]:
    """Return a note for each unknown key of some files. It is no error, since a newer Compose may know it."""
    notes = (
        f"{get_location(key, '')}: the key `{to_safe_line(key, 60)}` is unknown, and left to Compose"
        + (f": {question}" if (question := suggest_key(key, path)) else "")
        for document in documents
        for key, path in _find_unknown_keys(document, TOP)
    )
    return [to_safe_line(note, 1000) for note in dict.fromkeys(notes)]


def _find_unknown_keys(value: Any, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, Replacement):
        yield from _find_unknown_keys(value.value, path)
    elif isinstance(value, list):
        for entry in value:
            yield from _find_unknown_keys(entry, path)
    elif isinstance(value, dict) and f"{path}.*" in KEYS:
        for entry in value.values():
            yield from _find_unknown_keys(entry, f"{path}.*")
    elif isinstance(value, dict) and path in KEYS:
        unknown = list_unknown_keys(value, path)
        yield from ((key, path) for key in unknown)
        for key in (key for key in value if key not in unknown):
            yield from _find_unknown_keys(value[key], f"{path}.{key}".lstrip("."))
