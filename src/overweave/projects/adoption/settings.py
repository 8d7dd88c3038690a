"""Says in Compose's words which settings a container has beyond those of its image. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from overweave.agent.model.compose_insides import COMPOSE_PREFIX
from overweave.agent.project.adoption.requests import FoundContainer

from .host_files import ORIGIN_LABEL

CONFIG_KEYS = {
    "Domainname": "domainname",
    "OpenStdin": "stdin_open",
    "StopSignal": "stop_signal",
    "Tty": "tty",
    "User": "user",
    "WorkingDir": "working_dir",
}
HOST_KEYS = {
    "Annotations": "annotations",
    "CapAdd": "cap_add",
    "CapDrop": "cap_drop",
    "CgroupParent": "cgroup_parent",
    "CgroupnsMode": "cgroup",
    "CpuPeriod": "cpu_period",
    "CpuQuota": "cpu_quota",
    "CpuRealtimePeriod": "cpu_rt_period",
    "CpuRealtimeRuntime": "cpu_rt_runtime",
    "CpuShares": "cpu_shares",
    "CpusetCpus": "cpuset",
    "DeviceCgroupRules": "device_cgroup_rules",
    "Dns": "dns",
    "DnsOptions": "dns_opt",
    "DnsSearch": "dns_search",
    "ExtraHosts": "extra_hosts",
    "GroupAdd": "group_add",
    "Init": "init",
    "IpcMode": "ipc",
    "Memory": "mem_limit",
    "MemoryReservation": "mem_reservation",
    "MemorySwap": "memswap_limit",
    "MemorySwappiness": "mem_swappiness",
    "OomKillDisable": "oom_kill_disable",
    "OomScoreAdj": "oom_score_adj",
    "PidMode": "pid",
    "PidsLimit": "pids_limit",
    "Privileged": "privileged",
    "ReadonlyRootfs": "read_only",
    "Runtime": "runtime",
    "SecurityOpt": "security_opt",
    "ShmSize": "shm_size",
    "StorageOpt": "storage_opt",
    "Sysctls": "sysctls",
    "UTSMode": "uts",
    "UsernsMode": "userns_mode",
}
"""The fields whose values Compose takes as they are."""
ENGINE_DEFAULTS = {"cgroup": "private", "ipc": "private", "runtime": "runc", "shm_size": 64 << 20}
CHECK_TIMES = {
    "Interval": "interval",
    "Timeout": "timeout",
    "StartPeriod": "start_period",
    "StartInterval": "start_interval",
}
BLOCK_LIMITS = {
    "BlkioDeviceReadBps": "device_read_bps",
    "BlkioDeviceReadIOps": "device_read_iops",
    "BlkioDeviceWriteBps": "device_write_bps",
    "BlkioDeviceWriteIOps": "device_write_iops",
    "BlkioWeightDevice": "weight_device",
}


def list_own_variables(found: FoundContainer) -> dict[str, str]:
    """Return the variables that a container has not got from its image."""
    defaults = found["defaults"].get("Env") or ()
    entries = (entry for entry in found["inspected"]["Config"]["Env"] or () if entry not in defaults)
    return dict(entry.split("=", 1) for entry in entries if "=" in entry)


def describe_settings(found: FoundContainer) -> dict[str, Any]:
    """Return a service's keys, except for those about its variables, mounts and networks."""
    inspected, defaults = found["inspected"], found["defaults"]
    config, given = inspected["Config"], inspected["HostConfig"]
    own = {field: value for field, value in config.items() if value and value != defaults.get(field)}
    body = {
        "image": config["Image"],
        **{key: own.get(field) for field, key in CONFIG_KEYS.items()},
        **{key: given.get(field) for field, key in HOST_KEYS.items()},
        "hostname": _find_hostname(inspected),
        "labels": _list_own_labels(config, defaults),
        "healthcheck": _describe_check(own.get("Healthcheck") or {}),
        "stop_grace_period": config.get("StopTimeout") is not None and f"{config['StopTimeout']}s",
        "expose": sorted({*own.get("ExposedPorts", ())}.difference(defaults.get("ExposedPorts") or ())),
        "ports": [*_list_ports(given)],
        "restart": _describe_restart(given.get("RestartPolicy") or {}),
        "tmpfs": [f"{path}:{how}".rstrip(":") for path, how in (given.get("Tmpfs") or {}).items()],
        "logging": _describe_logging(given.get("LogConfig") or {}),
        **_describe_resources(given),
    }
    settings = {key: value for key, value in body.items() if value and value != ENGINE_DEFAULTS.get(key)}
    # Unlike the other settings, a mask of 0 is not the default.
    umask = {} if given.get("Umask") is None else {"umask": given["Umask"]}
    return settings | umask | _describe_command(config, defaults)


def _describe_command(config: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the entrypoint and the command. With an entrypoint of its own, the image's command is void."""
    entrypoint, command = config.get("Entrypoint") or [], config.get("Cmd") or []
    if entrypoint != (defaults.get("Entrypoint") or []):
        return {"entrypoint": entrypoint, **({"command": command} if command else {})}
    return {"command": command} if command != (defaults.get("Cmd") or []) else {}


def _find_hostname(inspected: Mapping[str, Any]) -> str:
    given, name = inspected["HostConfig"], inspected["Config"].get("Hostname", "")
    is_borrowed = given["NetworkMode"].partition(":")[0] in ("host", "container") or given.get("UTSMode")
    return "" if is_borrowed or inspected["Id"].startswith(name) else str(name)


def _list_own_labels(config: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, str]:
    inherited = (defaults.get("Labels") or {}).items()
    return {
        name: value
        for name, value in (config["Labels"] or {}).items()
        if (name, value) not in inherited and not name.startswith((COMPOSE_PREFIX, ORIGIN_LABEL))
    }


def _describe_check(check: Mapping[str, Any]) -> dict[str, Any]:
    times = {key: f"{check[field] // 10**6}ms" for field, key in CHECK_TIMES.items() if check.get(field)}
    others = {"test": check.get("Test"), "retries": check.get("Retries")}
    return {key: value for key, value in others.items() if value} | times


def _list_ports(given: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    for port, bindings in sorted((given.get("PortBindings") or {}).items()):
        target, _, protocol = port.partition("/")
        for binding in bindings or ():
            outside = {"host_ip": binding.get("HostIp"), "published": binding.get("HostPort")}
            named = {key: value for key, value in outside.items() if value}
            yield {"target": int(target), "protocol": protocol or "tcp", **named}


def _describe_restart(policy: Mapping[str, Any]) -> str:
    name, count = policy.get("Name") or "no", policy.get("MaximumRetryCount")
    return "" if name == "no" else f"{name}:{count}" if count else str(name)


def _describe_logging(log: Mapping[str, Any]) -> dict[str, Any]:
    is_usual = log.get("Type") in (None, "", "json-file") and not log.get("Config")
    return {} if is_usual else {"driver": log["Type"], "options": log.get("Config") or {}}


def _describe_resources(given: Mapping[str, Any]) -> dict[str, Any]:
    requests = [*map(_describe_device_request, given.get("DeviceRequests") or ())]
    limits = {
        key: [{name.lower(): value for name, value in limit.items()} for limit in given[field]]
        for field, key in BLOCK_LIMITS.items()
        if given.get(field)
    }
    return {
        "cpus": (given.get("NanoCpus") or 0) / 10**9,
        "ulimits": {u["Name"]: {"soft": u["Soft"], "hard": u["Hard"]} for u in given.get("Ulimits") or ()},
        "blkio_config": limits | ({"weight": given["BlkioWeight"]} if given.get("BlkioWeight") else {}),
        "devices": [
            f"{device['PathOnHost']}:{device['PathInContainer']}:{device['CgroupPermissions']}"
            for device in given.get("Devices") or ()
        ],
        "deploy": requests and {"resources": {"reservations": {"devices": requests}}},
    }


def _describe_device_request(request: Mapping[str, Any]) -> dict[str, Any]:
    fields = {
        "driver": request.get("Driver"),
        "count": not request.get("DeviceIDs") and request.get("Count"),
        "device_ids": request.get("DeviceIDs"),
        "options": request.get("Options"),
    }
    capabilities = [name for group in request.get("Capabilities") or () for name in group]
    return {key: value for key, value in fields.items() if value} | {"capabilities": capabilities}
