"""Asks Vagrant's own program which machines and boxes there are, and how ssh reaches the machines.

``--machine-readable`` prints lines of ``TIME,MACHINE,KIND,VALUE…``, with commas and line ends escaped:
https://developer.hashicorp.com/vagrant/docs/cli/machine-readable
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from overweave.core.command import Command
from overweave.core.errors import CommandFailed, LabUnavailable, UsageError
from overweave.core.frozen import frozen

from . import ssh_config

INSTALL_COMMAND = "apt-get install vagrant vagrant-libvirt"
RUNNING = "running"
ABSENT = "not_created"


@frozen
class VagrantMachine:
    """One machine of a Vagrantfile, as ``vagrant status`` reports it.

    - ``provider``: the program that runs the machine, such as libvirt.
    - ``state``: `RUNNING`, `ABSENT`, or a state that is specific to the provider.
    """

    name: str
    provider: str
    state: str


def parse_machines(output: str) -> tuple[VagrantMachine, ...]:
    """Return all machines in the output of ``vagrant status --machine-readable``."""
    by_name: dict[str, dict[str, str]] = {}
    for name, kind, value in _parse_machine_readable(output):
        if name and kind in ("provider-name", "state"):
            by_name.setdefault(name, {})[kind] = value
    return tuple(
        VagrantMachine(name, values["provider-name"], values["state"])
        for name, values in by_name.items()
        if {"provider-name", "state"} <= values.keys()
    )


def parse_boxes(output: str) -> frozenset[tuple[str, str, str]]:
    """Return the name, provider and version of each box in the output of ``vagrant box list
    --machine-readable``."""
    rows: list[list[str]] = []
    for _, kind, value in _parse_machine_readable(output):
        if kind == "box-name":
            rows.append([value])
        elif kind in ("box-provider", "box-version") and rows:
            rows[-1].append(value)
    return frozenset((box[0], box[1], box[2]) for box in rows if len(box) == 3)


def choose_machines(
    machines: Sequence[VagrantMachine], wanted: Iterable[str], folder: Path
) -> tuple[VagrantMachine, ...]:
    """Return the machines that are ``wanted`` by name, or else all that exist.

    Raises `UsageError` for an unknown name, and `LabUnavailable` if no machine exists, or one of them does
    not run.
    """
    names = {machine.name for machine in machines}
    for name in wanted:
        if name not in names:
            raise UsageError(
                f"{folder} has no machine '{name}'", hint=f"it has {', '.join(sorted(names)) or 'none'}"
            )
    chosen = [m for m in machines if (m.name in wanted if wanted else m.state != ABSENT)]
    if not chosen:
        raise LabUnavailable(
            f"no machine of {folder} was made", hint=f"make them: (cd {folder} && vagrant up)"
        )
    if not_running := [f"{machine.name} ({machine.state})" for machine in chosen if machine.state != RUNNING]:
        raise LabUnavailable(
            f"not all machines of {folder} run: {', '.join(not_running)}",
            hint=f"boot them: (cd {folder} && vagrant up); or name those that run with -H",
        )
    return tuple(chosen)


def read_ssh_access(
    folder: Path, wanted: Sequence[str] = (), environment: Mapping[str, str] = os.environ
) -> dict[str, dict[str, object]]:
    """Return the ssh settings, as inventory keys, of a Vagrant folder's machines, or of those ``wanted`` by
    name.

    Each machine's known_hosts is in Vagrant's own folder, and is removed with the machine. Raises like
    `choose_machines`, `LabUnavailable` if there is no Vagrant, and `CommandFailed`.
    """
    chosen = choose_machines(
        parse_machines(_run_vagrant("status", "--machine-readable", folder=folder)), wanted, folder
    )
    machines_folder = folder.absolute() / environment.get("VAGRANT_DOTFILE_PATH", ".vagrant") / "machines"
    config = _run_vagrant("ssh-config", *(machine.name for machine in chosen), folder=folder)
    # The Vagrantfile may print something before it.
    first_host_line = re.search(r"^Host ", config, re.MULTILINE)
    hosts = ssh_config.parse_ssh_config_hosts(config[first_host_line.start() :]) if first_host_line else {}
    return {
        m.name: hosts[m.name] | {"known_hosts": str(machines_folder / m.name / m.provider / "known_hosts")}
        for m in chosen
    }


def add_box(name: str, version: str, catalog: Path) -> bool:
    """Run ``vagrant box add`` for the libvirt box that the JSON file ``catalog`` describes, unless the
    current user has this version. Return whether it was added.

    Raises `LabUnavailable` if there is no Vagrant, and `CommandFailed`.
    """
    if (name, "libvirt", version) in parse_boxes(_run_vagrant("box", "list", "--machine-readable")):
        return False
    _run_vagrant("box", "add", "--provider", "libvirt", str(catalog))
    return True


def _run_vagrant(*words: str, folder: Path | None = None) -> str:
    command = Command(("vagrant", *words))
    try:
        process = subprocess.run(
            command.words,
            cwd=folder,
            # Otherwise it asks HashiCorp for newer versions.
            env={**os.environ, "VAGRANT_CHECKPOINT_DISABLE": "1"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )
    except FileNotFoundError:
        raise LabUnavailable("there is no program 'vagrant' on this machine", hint=INSTALL_COMMAND) from None
    if process.returncode:
        hint = f"try it by hand: (cd {folder} && {command.to_shell_line()})" if folder else "try it by hand"
        raise CommandFailed(
            command.to_shell_line(), process.returncode, process.stderr or process.stdout, hint=hint
        )
    return process.stdout


def _parse_machine_readable(output: str) -> Iterator[tuple[str, str, str]]:
    """Yield (machine, kind, value) for each line of Vagrant's ``--machine-readable`` output."""
    for line in output.splitlines():
        _, name, kind, value, *_ = (*line.split(","), "", "", "", "")
        yield name, kind, value
