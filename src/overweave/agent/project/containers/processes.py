"""Lists the processes of a container, and tells by them what kind of server it is."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from typing import Any, NamedTuple

from overweave.agent.linux.files import open_regular_file, read_start
from overweave.agent.model.detours import BYSTANDERS
from overweave.agent.runtime.detour_clients import ClientJudge, Tenant

REDIS, POSTGRESQL = ("redis-server", "valkey-server", "keydb-server"), ("postgres", "postmaster")
DATABASES = frozenset((*REDIS, *POSTGRESQL, "mysqld", "mariadbd", "mongod", "etcd"))
"""The kernel's names for their processes."""
PURE_PROXIES = frozenset(("nginx", "haproxy", "caddy", "traefik", "envoy", "varnishd"))
SHELL = re.compile(r"(a|ba|da)?sh")
REDIS_FILES = (".rdb", ".aof")
STATUS_LINE = 7
"""Its index in postmaster.pid, since PostgreSQL 10."""


class Process(NamedTuple):
    """``ticks`` is what it has used of the processors, with its children that have ended."""

    pid: int
    name: str
    ticks: int


def list_processes(container: Any) -> list[Process]:
    """Return an inspected container's first process and its descendants. Its control group would also have
    its health checks, which run in a dead container, too."""
    first, found, waiting = container["State"]["Pid"], {}, []
    with contextlib.suppress(OSError), open(f"/proc/{first}/cgroup", encoding="utf-8") as file:
        # The container may have ended since its inspection.
        waiting = [first] if container["Id"] in file.read() else []
    children: dict[int, list[int]] = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc") if waiting else ())):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as status:
            name, _, rest = status.read().partition(b"(")[2].rpartition(b")")
            fields = rest.split()
            children.setdefault(int(fields[1]), []).append(pid)
            found[pid] = Process(pid, name.decode(errors="replace"), sum(map(int, fields[11:15])))
    for pid in waiting:
        waiting += children.pop(pid, ())
    return [found[pid] for pid in waiting if pid in found]


def runs_only_stock_server(container: Any) -> bool:
    """Return whether a container runs nothing but a known database or proxy, and takes its code from the
    image alone. A shell's command may run anything before that, and a web server may have CGI."""
    words = (*(container["Config"].get("Entrypoint") or ()), *(container["Config"].get("Cmd") or ()))
    if any(SHELL.fullmatch(os.path.basename(word)) for word in words):
        return False
    names = {p.name for p in list_processes(container) if not BYSTANDERS.fullmatch(p.name)}
    if not names or not names <= DATABASES | PURE_PROXIES:
        return False
    # nginx may have Lua or Passenger.
    tenant = Tenant("", "", container["State"]["Pid"])
    return names <= DATABASES or bool(ClientJudge(lambda name: None).find_proxy([tenant]))


def may_load(container: Any) -> bool:
    """Return whether a container runs a database that listens before it has loaded its data."""
    return any(process.name in (*REDIS, *POSTGRESQL) for process in list_processes(container))


def is_loading(container: Any) -> bool:
    """Return whether such a database still refuses its clients. Its files tell that, so it needs no password,
    and gets no byte. Redis's usual health check passes meanwhile."""
    processes = list_processes(container)
    if any(_reads_snapshot(process.pid) for process in processes if process.name in REDIS):
        return True
    masters = [process.pid for process in processes if process.name in POSTGRESQL][:1]
    return any(map(_is_recovering, masters))


def _reads_snapshot(pid: int) -> bool:
    with contextlib.suppress(OSError):
        for link in (f"/proc/{pid}/fd/{name}" for name in os.listdir(f"/proc/{pid}/fd")):
            with contextlib.suppress(OSError):
                # The link's mode says how the file was opened.
                if os.readlink(link).endswith(REDIS_FILES) and not os.lstat(link).st_mode & stat.S_IWUSR:
                    return True
    return False


def _is_recovering(pid: int) -> bool:
    with contextlib.suppress(OSError), open_regular_file(f"/proc/{pid}/cwd/postmaster.pid") as file:
        if file is not None:
            return read_start(file, 1 << 14).split(b"\n")[STATUS_LINE:][:1] == [b"starting"]
    return False
