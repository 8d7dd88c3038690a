"""One host: a systemd machine with its own disk, which you reach by ssh or from this machine."""

from __future__ import annotations

import os
import shutil
import signal
import uuid
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from overweave.core.command import Command, CommandResult
from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import cgroups, eth0, network, packages, process
from .image import Image
from .recipe import get_recipe
from .shell import ENVIRONMENT, must, run
from .spec import LabSpec
from .waiting import wait_for

STOP_SECONDS = 30
NSPAWN_RUNTIME_FOLDER = Path("/run/systemd/nspawn")
LARGE_LAB_THRESHOLD = 50
LOW_CPU_CONFIG = "[Manager]\nDefaultEnvironment=GOGC=400 GOMAXPROCS=1\n"
"""Go settings for the hosts of a large lab. An engine allocates 64 KB for each gossip packet, and that many
engines must save processor time, not memory."""

# The mounts are private: they end with the last process, and this machine's mount table never shows them.
BOOT_SCRIPT = """\
set -eu
while [ "$1" != -- ]; do
    echo $$ > "$1/cgroup.procs"
    shift
done
shift
exec unshare --mount --propagation slave sh -c '
    set -eu
    mount -t overlay -o "$1" overlay "$2"
    shift 2
    exec "$@"
' sh "$@"
"""


@frozen
class LabHost:
    """A throw-away Docker host for testing, which is a systemd-nspawn container on this machine. It may be
    powered off."""

    spec: LabSpec
    number: int

    @property
    def name(self) -> str:
        return f"host{self.number}"

    @property
    def address(self) -> str:
        """The IPv4 address at which this machine and the other hosts reach it."""
        return str(self.spec.address(self.number))

    @property
    def behind_nat(self) -> bool:
        """Whether the host is behind a router of its own, which lets only ssh in."""
        return self.number in self.spec.behind_nat

    @property
    def engine(self) -> str:
        """The name of the host's Docker variant, such as ``28`` or ``20.10-consul``, which selects its root
        file system."""
        return self.spec.engine(self.number)

    @property
    def given_engine(self) -> str:
        """The host's entry of ``--engine``: its Docker variant, or the folder that its programs came from."""
        return self.spec.get_given_engine(self.number)

    @property
    def programs(self) -> Path | None:
        """The cache's folder with the programs that replace those of the host's image, if any do."""
        return self.spec.get_programs(self.number)

    @property
    def profiles(self) -> frozenset[str]:
        """The profiles that make the host resemble another system, such as ubuntu or rhel."""
        return self.spec.get_profiles(self.number)

    @property
    def running(self) -> bool:
        return bool(self._find_init_pid())

    @property
    def failed(self) -> bool:
        """Whether the host was started and then ended by itself."""
        return self._process_record.exists() and not process.read_live_pid(self._process_record)

    @property
    def pid(self) -> int:
        """The id of the host's process 1 on this machine. Raises `ConnectionProblem` if the host is off."""
        if init_pid := self._find_init_pid():
            return init_pid
        raise ConnectionProblem("is powered off", host=self.name, hint="`overweave lab.up` boots it")

    def run(self, words: tuple[str, ...], *, stdin: bytes = b"", timeout: float = 60) -> CommandResult:
        """Run a program as root in all of the host's namespaces, without ssh.

        The caller judges the exit code. Raises `ConnectionProblem` if the host is off, and `DeadlineExceeded`
        after ``timeout`` seconds.
        """
        nsenter = ("nsenter", "--all", "--target", str(self.pid), "--")
        result = run(*nsenter, *words, stdin=stdin, timeout=timeout, host=self.name)
        return CommandResult(Command(words, stdin), result.status, result.stdout, result.stderr)

    def log(self, lines: int = 15) -> str:
        """Return the end of the host's journal, or of its console if the journal can't be read."""
        with suppress(OverweaveError):
            journal = self.run(("journalctl", "--no-pager", "--output=short-monotonic", f"--lines={lines}"))
            if journal.ok and journal.stdout:
                return journal.stdout
        try:
            return "\n".join(self.console.read_text(errors="replace").splitlines()[-lines:])
        except FileNotFoundError:
            return "(it was never started)"

    @property
    def folder(self) -> Path:
        """The folder on this machine with the host's disk, console log and PID file."""
        return self.spec.folder / "hosts" / self.name

    @property
    def console(self) -> Path:
        """The file with everything that the host has ever printed to its console."""
        return self.folder / "console.log"

    @property
    def etc(self) -> Path:
        """The host's /etc as a folder on this machine, whether it runs or not."""
        return Path("/proc", str(self.pid), "root/etc") if self.running else self.folder / "upper/etc"

    @property
    def public_key(self) -> str:
        """The type and value of the host's ssh key."""
        words = (self.folder / "upper/etc/ssh/ssh_host_ed25519_key.pub").read_text().split()
        return " ".join(words[:2])

    @property
    def has_disk(self) -> bool:
        """Whether `prepare` has finished creating the host's writable file system."""
        return (self.folder / "upper/etc/ssh/ssh_host_ed25519_key.pub").exists()

    def prepare(self, authorized_key: str, layers: Sequence[Path]) -> None:
        """Create the host's writable file system, with its own hostname, machine ID and ssh host key.

        ``authorized_key`` may log in. ``layers`` are overlayfs folders between this file system and the base
        image.
        """
        etc = self.folder / "upper/etc"
        shutil.rmtree(self.folder, ignore_errors=True)
        for path in (etc / "ssh", self.folder / "work", self.folder / "root", *self._stores):
            path.mkdir(parents=True)
        write_atomically(etc / "hostname", f"{self.name}\n")
        write_atomically(etc / "machine-id", f"{uuid.uuid4().hex}\n", 0o444)
        if not any((layer / "etc/resolv.conf").is_symlink() for layer in layers):
            # Nothing answers there. But without a name server, an engine asks nobody for names it lacks.
            write_atomically(etc / "resolv.conf", "nameserver 127.0.0.1\n")
        write_atomically(etc / "ssh/lab_authorized_keys", authorized_key)
        if self.spec.count > LARGE_LAB_THRESHOLD:
            (etc / "systemd/system.conf.d").mkdir(parents=True)
            write_atomically(etc / "systemd/system.conf.d/lab.conf", LOW_CPU_CONFIG)
        write_atomically(self._layers_file, "".join(f"{layer}\n" for layer in layers))
        packages.offer(etc.parent)
        if "rhel" in self.profiles:
            shutil.rmtree(etc / "apt")
        if "fresh" in self.profiles:
            # The image of a new machine has no package lists.
            shutil.rmtree(etc.parent / "var/lib/apt")
        new_key = etc / "ssh/fresh"
        must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"root@{self.name}", "-f", str(new_key))
        new_key.rename(etc / "ssh/ssh_host_ed25519_key")
        new_key.with_name("fresh.pub").rename(etc / "ssh/ssh_host_ed25519_key.pub")

    def start(self, lock: int) -> None:
        """Connect the host to the lab's network and boot it, without waiting. ``lock`` is the descriptor of
        the lab's lock."""
        network.create_host_network(self.spec, self.number)
        eth0.write_network_config(
            self.spec.get_host_namespace(self.number), self.profiles, self.folder / "upper/etc"
        )
        for group in self._cgroup_folders:
            cgroups.make_group(group)
        root, namespace = self.folder / "root", self.spec.get_host_namespace(self.number)
        # The hosts of an earlier Overweave have no such file.
        middle_layers = self._layers_file.read_text().split() if self._layers_file.exists() else []
        lower = ":".join([*middle_layers, str(Image(self.spec.image(self.number)).rootfs)])
        installable = packages.for_suite(get_recipe(self.engine).suite)
        unified = cgroups.is_unified_hierarchy() or get_recipe(self.engine).unified
        mount_options = f"lowerdir={lower},upperdir={self.folder / 'upper'},workdir={self.folder / 'work'}"
        nspawn = (
            *("systemd-nspawn", "--quiet", "--boot", f"--directory={root}"),
            *(f"--machine={namespace}", f"--hostname={self.name}", "--register=no", "--keep-unit"),
            *(f"--network-namespace-path=/run/netns/{namespace}", "--resolv-conf=off", "--timezone=off"),
            *("--link-journal=no", "--capability=all", "--system-call-filter=add_key keyctl bpf"),
            # The clock is this machine's, and even a new time zone in a host would shift it.
            "--system-call-filter=~settimeofday clock_settime",
            *(f"--bind={store}:/var/lib/{store.name}" for store in self._stores),
            *([f"--bind-ro={installable}:{packages.MOUNT}"] if installable.is_dir() else []),
        )
        process.start_detached(
            self._process_record,
            (
                "sh",
                "-c",
                BOOT_SCRIPT,
                "sh",
                *map(str, self._cgroup_folders),
                "--",
                mount_options,
                str(root),
                *nspawn,
            ),
            log=self.console,
            lock=lock,
            environment={
                **ENVIRONMENT,
                # Without this, the engine fails with "Enabling IP forwarding failed".
                "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "network",
                "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1" if unified else "0",
            },
        )

    def shut_down(self) -> None:
        """Shut the host down properly, and wait for it. No error if it is off."""
        if init_pid := self._find_init_pid():
            os.kill(init_pid, signal.SIGRTMIN + 4)
            wait_for(lambda: not self.running, STOP_SECONDS, "powering off", host=self.name)
        self.kill()

    def kill(self) -> None:
        """Kill every process at once, like a pulled plug. No error if the host is off."""
        wait_for(self._try_kill_all, STOP_SECONDS, "the end of its last process", host=self.name)
        network.remove_host_network(self.spec, self.number)
        cgroups.remove_groups(self._cgroup_folders)
        self._process_record.unlink(missing_ok=True)
        # A systemd-nspawn that is killed leaves these folders behind.
        for kind in ("propagate", "unix-export"):
            shutil.rmtree(
                NSPAWN_RUNTIME_FOLDER / kind / self.spec.get_host_namespace(self.number), ignore_errors=True
            )

    def erase(self) -> None:
        """Kill the host and delete everything of it."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def processes(self) -> set[int]:
        """The ids on this machine of all the host's processes, whoever started them."""
        supervisor = process.read_live_pid(self._process_record)
        return cgroups.list_processes(self._cgroup_folders) | ({supervisor} if supervisor else set())

    @property
    def _process_record(self) -> Path:
        """The file with the PID and start time of the host's systemd-nspawn process."""
        return self.folder / "process"

    @property
    def _layers_file(self) -> Path:
        """The file that lists the overlayfs layers between the host's writable folder and its base image."""
        return self.folder / "layers"

    @property
    def _stores(self) -> list[Path]:
        """The folders for images and containers, which the host finds in /var/lib. They lie outside of its
        overlay, because an overlay can't be the upper layer of another."""
        # Since Docker 29, a new host keeps its images in containerd.
        return [self.folder / "docker", *([self.folder / "containerd"] if self.programs else [])]

    @property
    def _cgroup_folders(self) -> list[Path]:
        return [Path(folder, self.name) for folder in self.spec.cgroups]

    def _try_kill_all(self) -> bool:
        """Kill the host's processes, and return whether none is left."""
        # The kernel ends a pid namespace with its process 1, and nothing can start new processes in it.
        init_pid = self._find_init_pid()
        for pid in [init_pid] if init_pid else self.processes:
            process.kill(pid)
        cgroups.thaw_groups(self._cgroup_folders)
        return not self.processes

    def _find_init_pid(self) -> int:
        """Return the id of the host's process 1 on this machine, or 0 if the host is off."""
        supervisor = process.read_live_pid(self._process_record)
        if not supervisor:
            return 0
        with suppress(FileNotFoundError, ProcessLookupError):
            for child in Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split():
                status = Path("/proc", child, "status").read_text().splitlines()
                ids = next(line for line in status if line.startswith("NSpid:")).split()[1:]
                if len(ids) > 1 and ids[-1] == "1":
                    return int(child)
        return 0
