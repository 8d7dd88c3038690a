"""The ways to the same network that are compared, each as a command for a lab's inventory."""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import venv
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from overweave.core.model import Fleet
from overweave.lab import LabHost
from overweave.lab.recipe import DEFAULT_ENGINE
from overweave.network.planning.roles import choose_server_count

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
ROUTED = "routed"
"""Overweave with the routed backend. Also measured only if it is asked for."""
BEFORE = "before"
"""Overweave at another revision."""
ANSIBLE_VERSION = "12"
"""Of the package with the collections: ansible-core 2.19 and community.docker 4."""
SWARM_ENGINES = ("26", "28")
INSTALL_LIBRARIES = """\
folder=$(python3 -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
mkdir -p "$folder" && tar -x -C "$folder" && python3 -m compileall -qq "$folder"
python3 -c 'import docker'
"""


@dataclass(frozen=True)
class Command:
    words: tuple[str, ...]
    env: Mapping[str, str] = field(default_factory=dict)
    folder: Path = ROOT


def tools_for(engine: str) -> tuple[str, ...]:
    """Those that can make a network with an engine of the lab."""
    if engine in SWARM_ENGINES:
        return OVERWEAVE, SCRIPT, ANSIBLE
    return TOOLS if engine == DEFAULT_ENGINE else (OVERWEAVE,)


def fab(task: str, inventory: Path, *options: str, checkout: Path | None = None) -> Command:
    """``checkout`` is the result of `install_revision`; without one, the working tree runs the task."""
    program = str(checkout / "bin/fab") if checkout else FAB
    words = (program, task, "--inventory", str(inventory), *options)
    return Command(words, folder=checkout / "source" if checkout else ROOT)


def deploy(
    tool: str,
    fleet: Fleet,
    inventory: Path,
    *,
    anchors: bool,
    swarm: bool = False,
    checkout: Path | None = None,
) -> Command:
    """What makes the network with a tool. ``inventory`` is the lab's file; files go beside it."""
    if tool in (OVERWEAVE, BEFORE):
        return fab("deploy-overlay", inventory, checkout=checkout)
    if tool == ROUTED:
        return fab("deploy-overlay", inventory, "--backend", "routed")
    if tool == ENCRYPTED:
        return fab("deploy-overlay", inventory, "--encrypt")
    probe = _image(fleet, "busybox", fleet.images.probe)
    if swarm:
        wanted = probe | {"managers": str(choose_server_count(len(fleet.hosts)))}
        if tool == SCRIPT:
            return Command(_script("bare_swarm.sh", fleet, wanted))
        return _playbook("swarm.yml", fleet, inventory, wanted)
    images, kept = _image(fleet, "consul", fleet.store.image) | probe, "yes" if anchors else "no"
    if tool == ANSIBLE:
        return _playbook("deploy.yml", fleet, inventory, images | {"anchors": kept})
    store = {"STORE": "same"} if tool == SAME_STORE else {}
    return Command(_script("bare_ssh.sh", fleet, images), {"ANCHORS": kept} | store)


def _image(fleet: Fleet, name: str, image: str) -> dict[str, str]:
    return {f"{name}_image": image, f"{name}_tar": str(fleet.images.archives[image].path)}


def _script(name: str, fleet: Fleet, wanted: Mapping[str, str]) -> tuple[str, ...]:
    access, addresses = fleet.hosts[0].access, (host.access.address for host in fleet.hosts)
    return (str(HERE / name), str(access.key), str(access.known_hosts), *wanted.values(), *addresses)


def _playbook(name: str, fleet: Fleet, inventory: Path, wanted: Mapping[str, str]) -> Command:
    hosts = inventory.with_name("ansible.ini")
    hosts.write_text(ansible_inventory(fleet))
    return Command(
        (
            str(ansible_folder() / "bin/ansible-playbook"),
            f"--inventory={hosts}",
            *(f"--extra-vars={variable}={value}" for variable, value in wanted.items()),
            str(HERE / "ansible" / name),
        ),
        {
            "ANSIBLE_CONFIG": str(HERE / "ansible/ansible.cfg"),
            "ANSIBLE_HOME": str(inventory.with_name("ansible")),
            # Of this lab alone: the next one has the same addresses and other keys.
            "ANSIBLE_SSH_CONTROL_PATH_DIR": str(inventory.with_name("cp")),
        },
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
    return _environment(f"ansible-{ANSIBLE_VERSION}", lambda folder: f"ansible=={ANSIBLE_VERSION}.*")


def install_docker_sdk(host: LabHost) -> None:
    """Give a host the Python libraries that community.docker needs. Raises `OSError` if they don't work."""
    archive = ansible_folder() / "docker-sdk.tar"
    if not archive.exists():
        with tempfile.TemporaryDirectory() as folder:
            pip = (archive.with_name("bin") / "python", "-m", "pip", "install", "-qq", "--no-compile")
            subprocess.run((*pip, "--target", folder, "docker"), check=True)
            archive.write_bytes(subprocess.check_output(("tar", "-c", "-C", folder, ".")))
    result = host.run(("sh", "-ec", INSTALL_LIBRARIES), stdin=archive.read_bytes())
    if not result.ok:
        raise OSError(f"{host.name}: the docker SDK can't be installed: {result.output}")


def parse_revision(revision: str) -> str:
    """Return the commit id of a git revision. Raises `argparse.ArgumentTypeError` if there is none."""
    words = ("git", "rev-parse", "--quiet", "--verify", "--end-of-options", f"{revision}^{{commit}}")
    commit = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
    if not commit:
        raise argparse.ArgumentTypeError(f"'{revision}' is no revision of this repository")
    return commit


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
