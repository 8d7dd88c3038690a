"""Lets Compose start and restart a project's containers as they are, and copy files into and out of them."""

from __future__ import annotations

import os
import tempfile

from overweave.agent.model.needs import JOB
from overweave.agent.model.placement import STATE_FOLDER

from .project import HostProject, receive_input, run_program, send_output
from .state import get_label
from .waiting import Expectation, await_container


def start_containers(project: HostProject, services: list[str], restarts: bool, seconds: float) -> None:
    """Start or restart the services' containers, and wait for them."""
    verb = ("restart", "--no-deps") if restarts else ("start",)
    failure = f"Compose can't {verb[0]} {', '.join(services)}"
    run_program(failure, *project.compose_command, *verb, "--", *services, folder=project.compose_folder)
    for entry in project.list_entries(services):
        service = get_label(entry, "service")
        role = JOB if service in project.record["placement"]["jobs"] else ""
        await_container(project, entry["Id"], service, Expectation(role), seconds)


def send_container_files(project: HostProject, container: str, path: str, options: list[str]) -> None:
    send_output(f"{path} can't be copied", "docker", "cp", *options, f"{container}:{path}", "-")


def receive_container_files(
    project: HostProject, containers: list[str], source: str, target: str, options: list[str]
) -> None:
    """Unpack the tool's archive, and copy its ``source`` into the containers; the whole archive for "-"."""
    with tempfile.TemporaryDirectory(dir=STATE_FOLDER if os.path.isdir(STATE_FOLDER) else None) as folder:
        receive_input("the files can't be unpacked", "tar", "--numeric-owner", "-xpf", "-", "-C", folder)
        for container in containers:
            path = f"{folder}/{'.' if source == '-' else source}"
            run_program(f"{target} can't be written", "docker", "cp", *options, path, f"{container}:{target}")
