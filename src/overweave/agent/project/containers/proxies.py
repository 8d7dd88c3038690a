"""Finds the services that run as proxies, and can test their own settings."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from overweave.agent.model.proxy_checkers import has_checker
from overweave.agent.project.base.host_project import HostProject
from overweave.agent.project.base.state import get_label
from overweave.agent.runtime.detour_clients import ClientJudge, describe_tenant

if TYPE_CHECKING:
    from collections.abc import Sequence


def find_checkable_proxies(project: HostProject, entries: Sequence[Any]) -> dict[str, str]:
    """Return the program of each such service. A container that also runs an application does not count: its
    entry point may change that application's database."""
    judge, programs = ClientJudge(lambda _: None), {}
    for entry in (entry for entry in entries if entry["State"] == "running"):
        if container := project.engine.get(f"/containers/{entry['Id']}/json"):
            program = judge.find_proxy([describe_tenant(entry, container["State"]["Pid"])])
            config = container["Config"]
            if has_checker(program, [*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ())]):
                programs[get_label(entry, "service")] = program
    return programs
