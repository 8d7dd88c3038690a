"""The ways to the same network that are compared, each as a command for a lab's inventory."""

from __future__ import annotations

import subprocess
import sys
import venv
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from overweave.core.model import Fleet

ROOT = Path(__file__).parents[1]
HERE = Path(__file__).parent
FAB = str(Path(sys.executable).with_name("fab"))
OVERWEAVE, SCRIPT, ANSIBLE = "overweave", "script", "ansible"
SAME_STORE = "same-store"
"""The script with the store that Overweave runs: three servers, tokens and certificates."""
SCRIPTS = (SCRIPT, SAME_STORE)
TOOLS = (OVERWEAVE, *SCRIPTS, ANSIBLE)
ENCRYPTED = "encrypted"
"""Overweave with its tunnel, on hosts that lack WireGuard. Measured only if it is asked for."""
BEFORE = "before"
"""Overweave at another revision."""
ANSIBLE_CORE = "2.19"


@dataclass(frozen=True)
class Command:
    words: tuple[str, ...]
    env: Mapping[str, str] = field(default_factory=dict)
    folder: Path = ROOT


def fab(task: str, inventory: Path, *options: str, checkout: Path | None = None) -> Command:
    """``checkout`` is the result of `install_revision`; without one, the working tree runs the task."""
    program = str(checkout / "bin/fab") if checkout else FAB
    words = (program, task, "--inventory", str(inventory), *options)
    return Command(words, folder=checkout / "source" if checkout else ROOT)


def deploy(
    tool: str, fleet: Fleet, inventory: Path, *, anchors: bool, checkout: Path | None = None
) -> Command:
    """What makes the network with a tool. ``inventory`` is the lab's file; files go beside it."""
    if tool in (OVERWEAVE, BEFORE):
        return fab("deploy-overlay", inventory, checkout=checkout)
    if tool == ENCRYPTED:
        return fab("deploy-overlay", inventory, "--encrypt")
    kept = "yes" if anchors else "no"
    if tool == SCRIPT:
        return Command(bare_ssh(fleet), {"ANCHORS": kept})
    if tool == SAME_STORE:
        return Command(bare_ssh(fleet), {"ANCHORS": kept, "STORE": "same"})
    hosts = inventory.with_name("ansible.ini")
    hosts.write_text(ansible_inventory(fleet))
    return Command(
        (
            str(ansible_folder() / "bin/ansible-playbook"),
            f"--inventory={hosts}",
            *(f"--extra-vars={name}={value}" for name, value in _images(fleet).items()),
            f"--extra-vars=anchors={kept}",
            str(HERE / "ansible/deploy.yml"),
        ),
        {
            "ANSIBLE_CONFIG": str(HERE / "ansible/ansible.cfg"),
            "ANSIBLE_HOME": str(inventory.with_name("ansible")),
            # Of this lab alone: the next one has the same addresses and other keys.
            "ANSIBLE_SSH_CONTROL_PATH_DIR": str(inventory.with_name("cp")),
        },
    )


def _images(fleet: Fleet) -> dict[str, str]:
    named = {"consul": fleet.store.image, "busybox": fleet.images.probe}
    tars = {f"{name}_tar": str(fleet.images.archives[image].path) for name, image in named.items()}
    return {f"{name}_image": image for name, image in named.items()} | tars


def bare_ssh(fleet: Fleet) -> tuple[str, ...]:
    access, images = fleet.store_host.access, _images(fleet)
    order = ("consul_image", "consul_tar", "busybox_image", "busybox_tar")
    return (
        str(HERE / "bare_ssh.sh"),
        str(access.key),
        str(access.known_hosts),
        *(images[name] for name in order),
        *(host.access.address for host in fleet.hosts),
    )


def ansible_inventory(fleet: Fleet) -> str:
    """In Ansible's INI form, with the first host as the store."""
    lines = ["[all]"]
    for host in fleet.hosts:
        access = host.access
        lines.append(
            f"{host.name} ansible_host={access.address} ansible_user={access.user} "
            f"ansible_ssh_private_key_file={access.key} "
            f"ansible_ssh_common_args='-o UserKnownHostsFile={access.known_hosts}'"
        )
    return "\n".join([*lines, "[store]", fleet.store_host.name, ""])


def ansible_folder() -> Path:
    """Where Ansible is installed."""
    return _environment(f"ansible-{ANSIBLE_CORE}", lambda folder: f"ansible-core=={ANSIBLE_CORE}.*")


def commit_of(revision: str) -> str:
    """The id of a git revision, "" if there is no such one."""
    words = ("git", "rev-parse", "--quiet", "--verify", "--end-of-options", f"{revision}^{{commit}}")
    return subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()


def install_revision(commit: str) -> Path:
    """Where a commit of Overweave is installed with its own dependencies. Its files are in ``source``."""

    def export(folder: Path) -> str:
        source = folder / "source"
        source.mkdir()
        archive = subprocess.run(("git", "archive", commit), cwd=ROOT, capture_output=True, check=True)
        subprocess.run(("tar", "-x", "-C", source), input=archive.stdout, check=True)
        return str(source)

    return _environment(f"revision-{commit}", export)


def _environment(name: str, requirement: Callable[[Path], str]) -> Path:
    """A virtual environment in the user's cache, which the first call creates.

    Raises `subprocess.CalledProcessError` where the package index can't be reached.
    """
    folder = Path.home() / ".cache/overweave" / name
    ready = folder / "ready"
    if not ready.exists():
        venv.create(folder, clear=True, with_pip=True)
        pip = (str(folder / "bin/python"), "-m", "pip", "install", "-qq")
        subprocess.run((*pip, requirement(folder)), check=True)
        ready.touch()
    return folder
