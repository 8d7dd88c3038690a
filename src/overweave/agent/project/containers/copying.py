"""Copies files into and out of containers, for `cp`."""

from __future__ import annotations

import os
import tempfile

from overweave.agent.model.placement import STATE_FOLDER
from overweave.agent.project.base.host_project import HostProject, receive_input, run_program, send_output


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
