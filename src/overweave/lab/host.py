"""One host: a systemd machine with its own disk, which you reach by ssh or from this machine."""

from __future__ import annotations

import os
import shutil
import signal
import uuid
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from overweave.core.command import Command, Result
from overweave.core.errors import ConnectionProblem, OverweaveError
from overweave.core.files import write_atomically
from overweave.core.frozen import frozen

from . import cgroups, eth0, network, packages, process
from .image import Image
from .recipe import recipe
from .shell import ENVIRONMENT, must, run
from .spec import Spec
from .waiting import wait_for

STOP_SECONDS = 30
NSPAWN = Path("/run/systemd/nspawn")
CROWDED_ABOVE = 50
THRIFTY = "[Manager]\nDefaultEnvironment=GOGC=400 GOMAXPROCS=1\n"
"""An engine allocates 64 KB for each packet of gossip. So many of them must save processor time, not
memory."""

# The mounts are private: they end with the last process, and this machine's mount table never shows them.
BOOT = """\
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
    """A host of a lab, running or not."""

    spec: Spec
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
        """Whether it is behind a router of its own, which lets only ssh in."""
        return self.number in self.spec.behind_nat

    @property
    def engine(self) -> str:
        """The name of its recipe."""
        return self.spec.engine(self.number)

    @property
    def like(self) -> frozenset[str]:
        """Its profiles."""
        return self.spec.like(self.number)

    @property
    def running(self) -> bool:
        return bool(self._first())

    @property
    def failed(self) -> bool:
        """Whether it was started and ended by itself."""
        return self._record.exists() and not process.living(self._record)

    @property
    def pid(self) -> int:
        """The id of the host's process 1 on this machine. Raises `ConnectionProblem` if the host is off."""
        if first := self._first():
            return first
        raise ConnectionProblem("is powered off", host=self.name, hint="`fab lab.up` boots it")

    def run(self, words: tuple[str, ...], *, stdin: bytes = b"", timeout: float = 60) -> Result:
        """Run a program as root in all of the host's namespaces, without ssh.

        The caller judges the exit code. Raises `ConnectionProblem` if the host is off, and `DeadlineExceeded`
        after ``timeout`` seconds.
        """
        inside = ("nsenter", "--all", "--target", str(self.pid), "--")
        result = run(*inside, *words, stdin=stdin, timeout=timeout, host=self.name)
        return Result(Command(words, stdin), result.status, result.stdout, result.stderr)

    def log(self, lines: int = 15) -> str:
        """The end of the host's journal, or of its console if the journal can't be read."""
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
        return self.spec.folder / "hosts" / self.name

    @property
    def console(self) -> Path:
        """Everything that the host has ever printed to its console."""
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
        return (self.folder / "upper/etc/ssh/ssh_host_ed25519_key.pub").exists()

    def prepare(self, authorized_key: str, layers: Sequence[Path]) -> None:
        """Create the host's disk, with its own identity. ``layers`` are between it and the image."""
        etc = self.folder / "upper/etc"
        shutil.rmtree(self.folder, ignore_errors=True)
        for path in (etc / "ssh", self.folder / "work", self.folder / "root", self.folder / "docker"):
            path.mkdir(parents=True)
        write_atomically(etc / "hostname", f"{self.name}\n")
        write_atomically(etc / "machine-id", f"{uuid.uuid4().hex}\n", 0o444)
        if not any((layer / "etc/resolv.conf").is_symlink() for layer in layers):
            # Nothing answers there. But without a name server, an engine asks nobody for names it lacks.
            write_atomically(etc / "resolv.conf", "nameserver 127.0.0.1\n")
        write_atomically(etc / "ssh/lab_authorized_keys", authorized_key)
        if self.spec.count > CROWDED_ABOVE:
            (etc / "systemd/system.conf.d").mkdir(parents=True)
            write_atomically(etc / "systemd/system.conf.d/lab.conf", THRIFTY)
        write_atomically(self._layers, "".join(f"{layer}\n" for layer in layers))
        packages.offer(etc.parent)
        if "rhel" in self.like:
            shutil.rmtree(etc / "apt")
        if "fresh" in self.like:
            # The image of a new machine has no package lists.
            shutil.rmtree(etc.parent / "var/lib/apt")
        fresh = etc / "ssh/fresh"
        must("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", f"root@{self.name}", "-f", str(fresh))
        fresh.rename(etc / "ssh/ssh_host_ed25519_key")
        fresh.with_name("fresh.pub").rename(etc / "ssh/ssh_host_ed25519_key.pub")

    def start(self, lock: int) -> None:
        """Connect a new cable and boot. Returns at once. ``lock`` is the descriptor of the lab's lock."""
        network.plug_in(self.spec, self.number)
        eth0.hand_over(self.spec.namespace(self.number), self.like, self.folder / "upper/etc")
        for group in self._groups:
            cgroups.make_group(group)
        root, namespace = self.folder / "root", self.spec.namespace(self.number)
        # The hosts of an earlier Overweave have no such file.
        between = self._layers.read_text().split() if self._layers.exists() else []
        lower = ":".join([*between, str(Image(self.spec.image(self.number)).rootfs)])
        installable = packages.for_suite(recipe(self.engine).suite)
        unified = cgroups.unified() or recipe(self.engine).unified
        layers = f"lowerdir={lower},upperdir={self.folder / 'upper'},workdir={self.folder / 'work'}"
        nspawn = (
            *("systemd-nspawn", "--quiet", "--boot", f"--directory={root}"),
            *(f"--machine={namespace}", f"--hostname={self.name}", "--register=no", "--keep-unit"),
            *(f"--network-namespace-path=/run/netns/{namespace}", "--resolv-conf=off", "--timezone=off"),
            *("--link-journal=no", "--capability=all", "--system-call-filter=add_key keyctl bpf"),
            # The clock is this machine's, and even a new time zone in a host would shift it.
            "--system-call-filter=~settimeofday clock_settime",
            # overlay2 can't use another overlay as its upper layer.
            f"--bind={self.folder / 'docker'}:/var/lib/docker",
            *([f"--bind-ro={installable}:{packages.MOUNT}"] if installable.is_dir() else []),
        )
        process.start(
            self._record,
            ("sh", "-c", BOOT, "sh", *map(str, self._groups), "--", layers, str(root), *nspawn),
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
        if first := self._first():
            os.kill(first, signal.SIGRTMIN + 4)
            wait_for(lambda: not self.running, STOP_SECONDS, "powering off", host=self.name)
        self.kill()

    def kill(self) -> None:
        """Kill every process at once, like a pulled plug. No error if the host is off."""
        wait_for(self._killed, STOP_SECONDS, "the end of its last process", host=self.name)
        network.unplug(self.spec, self.number)
        cgroups.remove_groups(self._groups)
        self._record.unlink(missing_ok=True)
        # A systemd-nspawn that is killed leaves these folders behind.
        for kind in ("propagate", "unix-export"):
            shutil.rmtree(NSPAWN / kind / self.spec.namespace(self.number), ignore_errors=True)

    def erase(self) -> None:
        """Kill the host and delete everything of it."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def processes(self) -> set[int]:
        """The ids on this machine of all the host's processes, whoever started them."""
        supervisor = process.living(self._record)
        return cgroups.processes(self._groups) | ({supervisor} if supervisor else set())

    @property
    def _record(self) -> Path:
        return self.folder / "process"

    @property
    def _layers(self) -> Path:
        return self.folder / "layers"

    @property
    def _groups(self) -> list[Path]:
        return [Path(folder, self.name) for folder in self.spec.cgroups]

    def _killed(self) -> bool:
        # The kernel ends a pid namespace with its process 1, and nothing can start new processes in it.
        first = self._first()
        for pid in [first] if first else self.processes:
            process.kill(pid)
        cgroups.thaw(self._groups)
        return not self.processes

    def _first(self) -> int:
        """The id of the host's process 1 on this machine, 0 if the host is off."""
        supervisor = process.living(self._record)
        if not supervisor:
            return 0
        with suppress(FileNotFoundError, ProcessLookupError):
            for child in Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split():
                status = Path("/proc", child, "status").read_text().splitlines()
                ids = next(line for line in status if line.startswith("NSpid:")).split()[1:]
                if len(ids) > 1 and ids[-1] == "1":
                    return int(child)
        return 0
