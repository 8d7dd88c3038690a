"""The test bed of the lab tests: three hosts, the real commands, and what is on the hosts.

Tests run `fab` of this environment as a user does, in a process of its own, and look at the hosts
past ssh: through the lab, and through the engines' own sockets.
"""

from __future__ import annotations

import base64
import fcntl
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import docker
import docker.errors
import requests
import yaml
from tests.harness.second_try import boot_with_second_try
from tests.lab.bytecode_cache import install_bytecode_cache
from tests.lab.preloaded import Preloaded

from overweave.backends.cluster_store.facts.credentials import OPERATOR_TOKEN_FILE
from overweave.core.errors import DeadlineExceeded
from overweave.lab import Lab, LabHost, faults
from overweave.lab.waiting import wait_for
from overweave.remote.facts.net.vxlan_devices import LIBNETWORK_DEVICE_NAME


def _open_lock_file(name: str) -> int:
    # Only root runs labs. Other users merely import this, on machines that may have no /run/lock.
    parent = "/run/lock" if os.access("/run/lock", os.W_OK) else tempfile.gettempdir()
    folder = Path(parent, f"overweave-tests-{os.getuid()}")
    folder.mkdir(mode=0o700, exist_ok=True)
    return os.open(folder / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def _claim_slot() -> int:
    """Claim the lowest slot number that no other process on this machine holds, until this process ends."""
    for number in range(50):
        lock = _open_lock_file(f"slot-{number}")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
        else:
            return number
    raise RuntimeError("50 runs of the tests hold a bed on this machine")


SLOT = _claim_slot()
"""Each process has a bed of its own: workers of pytest-xdist, and two runs of the tests at one time."""
LAB = f"x{SLOT}"
NET = f"10.98.{20 + SLOT}"
"""The first three octets of the addresses of the bed's hosts."""
CHECKOUT = Path(__file__).parents[2]
FAB = Path(sys.executable).with_name("fab")
OVERWEAVE = Path(sys.executable).with_name("overweave")
ENGINE_DOWN_ERRORS = (docker.errors.DockerException, requests.RequestException)
"""The errors of a call to an engine that is down, or goes down during the call."""
COMMAND_TIMEOUT_SECONDS = 600
"""The longest that one command may take, on a busy machine."""


@contextmanager
def hold_machine_lock(name: str) -> Iterator[None]:
    """Hold a lock against other test runs on this machine, for labs with fixed names and addresses."""
    lock = _open_lock_file(name)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def create_fresh_lab(
    name: str,
    hosts: int,
    subnet: str,
    engines: Sequence[str] = (),
    behind_nat: int = 0,
    like: Sequence[str] = (),
) -> Lab:
    """Create a lab. One of this name that a killed run left is removed first: the slot guarantees it is
    unused."""
    for lab in Lab.all():
        if lab.name == name:
            lab.down()
    return boot_with_second_try(
        lambda: Lab.up(name, hosts=hosts, subnet=subnet, engines=engines, behind_nat=behind_nat, like=like)
    )


DROP_IN = "/etc/systemd/system/docker.service.d/zz-overweave.conf"
LOG_LINE_PREFIX = "log: "
PROBE_LABEL = "io.overweave.probe"
NOTHING_TO_DO = "nothing to do: everything is as wanted, and proven since the engines last started\n"
ALL_PAIRS_GREEN = "6 of 6 directed pairs green on overweave"

LIST_FILES_SCRIPT = """\
cd / && find etc/systemd/system etc/docker etc/default etc/overweave var/lib/overweave run/systemd/system \
    -printf '%p %y %m %l\\n' -type f -exec md5sum {} + 2>/dev/null | sort
"""
SECTION_SEPARATOR = "-- 8< --\n"
HOST_STATE_SCRIPT = f"""\
{LIST_FILES_SCRIPT}
echo '{SECTION_SEPARATOR.strip()}'
pid=$(systemctl show -p MainPID --value docker.service)
echo "$pid"
tr '\\0' ' ' < /proc/$pid/cmdline
echo
ip -o link show | sed -n 's/^[0-9]*: \\([^:@]*\\).*/\\1/p' | grep -v '^veth' | sort | tr '\\n' ' '
echo
echo '{SECTION_SEPARATOR.strip()}'
systemctl cat docker.service
"""


CONSUL_CURL = f'curl -sf -H "X-Consul-Token: $(cat {OPERATOR_TOKEN_FILE})"'
"""A curl command with the store's management token, for a host that runs a server."""


@dataclass(frozen=True)
class CommandOutcome:
    """The exit status and output of a command."""

    status: int
    out: str
    err: str

    @property
    def said(self) -> str:
        """The error message: stderr without progress lines and the log's path."""
        return "".join(
            line
            for line in self.err.splitlines(keepends=True)
            if not _is_progress(line) and not line.startswith(LOG_LINE_PREFIX)
        ).rstrip("\n")

    @property
    def story(self) -> Path | None:
        """The log that the last line of stderr names."""
        *_, last = self.err.splitlines() or [""]
        return Path(last.removeprefix(LOG_LINE_PREFIX)) if last.startswith(LOG_LINE_PREFIX) else None

    def ok(self) -> CommandOutcome:
        assert self.status == 0, f"{self}\n{self._last_of_story()}"
        return self

    def _last_of_story(self) -> str:
        story = self.story
        return story.read_text()[-6000:] if story is not None and story.exists() else ""


def _is_progress(line: str) -> bool:
    number, _, rest = line.lstrip().partition(" ")
    return rest.startswith("s  ") and number.replace(".", "", 1).isdigit()


@dataclass(frozen=True)
class HostState:
    """A snapshot of a host. ``as_made`` is unchanged by an engine restart; ``alive`` changes with one."""

    as_made: dict[str, Any]
    alive: dict[str, Any]


@dataclass
class Bed:
    """Three hosts, and a folder with an inventory of them and a home of its own.

    ``loaded``: clean hosts have the images that a deployment needs. To upload them takes a third of what a
    deployment on clean hosts takes (7 of 20 s of processor time, three hosts).
    """

    lab: Lab
    folder: Path
    pristine: dict[str, HostState] = field(default_factory=dict)
    loaded: bool = False
    deployed: dict[str, HostState] | None = None
    undo: list[Callable[[], object]] = field(default_factory=list)
    api_versions: dict[str, str] = field(default_factory=dict)

    @property
    def inventory(self) -> Path:
        return self.folder / "inventory.yml"

    @property
    def home(self) -> Path:
        return self.folder / "home"

    @property
    def overweave(self) -> Path:
        """The console script, which needs no checkout."""
        return OVERWEAVE

    def machine(self, *words: str) -> str:
        """Run a program on this machine, which must succeed."""
        return subprocess.run(words, check=True, capture_output=True, text=True).stdout

    @property
    def hosts(self) -> tuple[LabHost, ...]:
        return self.lab.hosts

    @property
    def image(self) -> str:
        """The probe image, busybox. Each Debian release has a different version."""
        return self.wanted()["images"]["probe"]

    def wanted(self) -> dict[str, Any]:
        """Read the inventory, which a test can change and save with `write`."""
        found = yaml.safe_load(self.inventory.read_text())
        assert isinstance(found, dict)
        return found

    def write(self, name: str, inventory: Mapping[str, Any]) -> Path:
        path = self.folder / name
        path.write_text(yaml.safe_dump(dict(inventory), sort_keys=False))
        return path

    def write_inventory(self, **store: Any) -> None:
        """Update the store settings in the bed's inventory."""
        wanted = self.wanted()
        self.write(self.inventory.name, wanted | {"store": wanted["store"] | store})

    def start(
        self,
        *words: str,
        inventory: Path | None = None,
        program: Path = FAB,
        cwd: Path = CHECKOUT,
        environment: Mapping[str, str] | None = None,
        **more: Any,
    ) -> subprocess.Popen[str]:
        """Start a command, with ``inventory`` passed in the environment unless it is None.

        With special options, such as a ``before`` prefix, it runs in a new interpreter and not a preloaded
        one.
        """
        variables = {key: os.environ[key] for key in ("PATH", "LANG", "TERM") if key in os.environ}
        variables |= {"HOME": str(self.home), **(environment or {})}
        if inventory is not None:
            variables["OVERWEAVE_INVENTORY"] = str(inventory)
        streams = dict.fromkeys(("stdout", "stderr"), subprocess.PIPE) | {"stdin": subprocess.DEVNULL}
        usual = program == FAB and cwd == CHECKOUT and not more
        return (Preloaded if usual else subprocess.Popen)(
            (*more.pop("before", ()), str(program), *words),
            cwd=cwd,
            env=variables,
            text=True,
            **(streams | more),
        )

    def run(self, *words: str, seconds: float = COMMAND_TIMEOUT_SECONDS, **more: Any) -> CommandOutcome:
        """Run a command to its end, whatever that is. No command may ever end with a traceback."""
        with self.start(*words, **more) as process:
            try:
                out, err = process.communicate(timeout=seconds)
            except subprocess.TimeoutExpired:
                process.kill()
                raise AssertionError(f"{words} did not end: {process.communicate()}") from None
        assert "Traceback" not in err, err
        return CommandOutcome(process.returncode, out, err)

    def fab(self, *words: str, **more: Any) -> CommandOutcome:
        """Run `fab` in the checkout, on the hosts of the inventory."""
        return self.run(*words, **{"inventory": self.inventory} | more)

    def prove(self, wanted: str, seconds: float = 60) -> CommandOutcome:
        """Repeat `validate-overlay` until its output contains ``wanted``. On timeout, fail with the last
        run."""
        last: list[CommandOutcome] = []

        def proven() -> bool:
            last[:] = [self.fab("validate-overlay")]
            return wanted in last[0].out

        with suppress(DeadlineExceeded):
            wait_for(proven, seconds, "a proof")
        assert wanted in last[0].ok().out
        return last[0]

    def deploy(self, *words: str, **more: Any) -> CommandOutcome:
        return self.fab("deploy-overlay", "--yes", *words, **more)

    def broken_off(self, line: str, number: signal.Signals, *words: str, **more: Any) -> CommandOutcome:
        """Start a command, and send it a signal as soon as it has printed a line with ``line``."""
        process = self.start(*words, **{"inventory": self.inventory} | more)
        watchdog = threading.Timer(COMMAND_TIMEOUT_SECONDS, process.kill)
        watchdog.start()
        seen = []
        assert process.stderr is not None
        assert process.stdout is not None
        try:
            for text in process.stderr:
                seen.append(text)
                if line in text:
                    process.send_signal(number)
                    break
            else:
                raise AssertionError(f"it never said '{line}':\n{''.join(seen)}")
            seen.append(process.stderr.read())
            out = process.stdout.read()
            return CommandOutcome(process.wait(), out, "".join(seen))
        finally:
            watchdog.cancel()
            process.kill()
            process.wait()
            process.stderr.close()
            process.stdout.close()

    def at(self, name: str) -> docker.APIClient:
        """Return a Docker client on the engine socket of a host."""
        host = self.lab.host(name)
        # To tell its version, an engine starts programs, which costs more than most calls.
        known = self.api_versions.get(host.engine)
        client = docker.APIClient(f"unix:///proc/{host.pid}/root/run/docker.sock", known, timeout=60)
        self.api_versions[host.engine] = client.api_version
        return client

    def do(self, name: str, script: str) -> str:
        """Run a shell script on a host, which must succeed."""
        result = self.lab.host(name).run(("sh", "-ec", script), timeout=COMMAND_TIMEOUT_SECONDS)
        assert result.ok, f"{name}: {script}: {result.output}"
        return result.stdout

    def vni(self, name: str = "host1") -> int:
        """Return the VNI of a host's only overlay. A store that had other overlays before assigns higher
        ones."""
        spaces = "for space in /run/docker/netns/1-*; do nsenter --net=$space ip -d -o link; done"
        (number,) = re.findall(r" vxlan id (\d+) ", self.do(name, spaces))
        return int(number)

    def state(self) -> dict[str, HostState]:
        """Take a snapshot of every host."""
        with ThreadPoolExecutor(len(self.hosts)) as pool:
            return dict(zip((h.name for h in self.hosts), pool.map(self._state, self.hosts), strict=True))

    def _state(self, host: LabHost) -> HostState:
        """Take a snapshot of a host, at a moment when its engine neither builds nor removes an overlay.

        The overlay's VXLAN device passes through the host's own namespace on both occasions, and an engine
        may still be removing it after the last container has gone. A device that stays is in the snapshot.
        """
        snapshots: list[HostState] = []

        def is_settled() -> bool:
            snapshots.append(self._read_state(host))
            return not any(map(LIBNETWORK_DEVICE_NAME.fullmatch, snapshots[-1].as_made["links"]))

        with suppress(DeadlineExceeded):
            wait_for(is_settled, 10, "no VXLAN device of the engine in the host's namespace")
        return snapshots[-1]

    def _read_state(self, host: LabHost) -> HostState:
        files, engine_section, unit = host.run(("sh", "-c", HOST_STATE_SCRIPT)).stdout.split(
            SECTION_SEPARATOR
        )
        pid, arguments, links = engine_section.split("\n", 2)
        with closing(self.at(host.name)) as engine:
            containers = [engine.inspect_container(c["Id"]) for c in engine.containers(all=True)]
            networks = engine.networks()
            volumes = engine.volumes()["Volumes"] or []
            images = engine.images()
        return HostState(
            as_made={
                "files": files.splitlines(),
                "unit": unit,
                "arguments": arguments,
                "links": links.split(),
                "containers": {
                    c["Name"]: (c["Config"]["Image"], c["State"]["Running"], c["HostConfig"]["RestartPolicy"])
                    for c in containers
                },
                "networks": {
                    n["Name"]: (n["Driver"], n["Scope"], n["Options"], n["IPAM"]["Config"]) for n in networks
                },
                "volumes": sorted(v["Name"] for v in volumes),
                "images": {tag: i["Id"] for i in images for tag in i["RepoTags"] or (i["Id"],)},
            },
            alive={
                "pid": int(pid),
                "containers": {c["Id"]: (c["State"]["StartedAt"], c["RestartCount"]) for c in containers},
                "networks": {n["Name"]: n["Id"] for n in networks},
            },
        )

    def living(self, *names: str) -> dict[str, tuple[str, str, str]]:
        """Return, for each host, the engine's PID and the id and start time of the user's container
        app-NAME."""
        found = {}
        for name in names:
            with closing(self.at(name)) as engine:
                container = engine.inspect_container(f"app-{name}")
            pid = self.do(name, "systemctl show -p MainPID --value docker.service")
            found[name] = (pid, container["Id"], container["State"]["StartedAt"])
        return found

    def pids(self) -> list[int]:
        """Return the PID of every engine."""
        return [host_state.alive["pid"] for host_state in self.state().values()]

    def probes(self) -> list[str]:
        """Return the names of all probe containers on all hosts, running or not."""
        found = []
        for host in self.hosts:
            with closing(self.at(host.name)) as engine:
                containers = engine.containers(all=True, filters={"label": PROBE_LABEL})
            found += [name for container in containers for name in container["Names"]]
        return found

    def leave_endpoint(self, name: str) -> None:
        """Copy a container's endpoint in the store as an orphan.

        An engine leaves such endpoints when its containers end while the store has no leader.
        """
        url = "http://127.0.0.1:8500/v1/kv/"
        for row in json.loads(
            self.do("host1", f"{CONSUL_CURL} '{url}docker/network/v1.0/endpoint/?recurse'")
        ):
            value = base64.b64decode(row["Value"] or "").decode()
            if f'"{name}"' in value:
                old = row["Key"].rstrip("/").rsplit("/", 1)[-1]
                key, value = (text.replace(old, old[::-1]) for text in (row["Key"], value))
                self.do("host1", f"{CONSUL_CURL} -X PUT -d @- '{url}{key}' <<'END'\n{value}\nEND")

    def make_clean(self) -> None:
        """Reset the hosts to their state after the first boot. The first call records that pristine state."""
        if not self.pristine:
            self._wipe(host.name for host in self.hosts)
            self.pristine = self.state()
        if get_persistent_state(self._state_or_wiped()) == get_persistent_state(self.pristine):
            return
        self.fab("destroy-overlay", "--yes")
        now = self._state_or_wiped()
        self._wipe(name for name in now if now[name].as_made != self.pristine[name].as_made)
        left = diff_persistent_state(self.pristine, self.state())
        assert not left, left

    def _state_or_wiped(self) -> dict[str, HostState]:
        """Return the hosts' state, after reloading images, and wiping if an engine is down, so that one
        test's damage does not fail the next."""
        try:
            self._load(host.name for host in self.hosts)
            return self.state()
        except ENGINE_DOWN_ERRORS:
            self._wipe(host.name for host in self.hosts)
            return self.state()

    def make_bare(self) -> None:
        """Clean the hosts and remove all images."""
        self.make_clean()
        for host in self.hosts:
            with closing(self.at(host.name)) as engine:
                for image in self._images(host.name) if self.loaded else ():
                    engine.remove_image(image)

    def _images(self, name: str) -> tuple[str, ...]:
        """Return the images that a host needs. The store's takes seconds to load, and only the first host has
        a server."""
        store = self.wanted().get("store", {}).get("image")
        return (store, self.image) if store and name == self.hosts[0].name else (self.image,)

    def _load(self, names: Iterable[str]) -> None:
        """Load the missing images on the given hosts."""

        def load(name: str) -> None:
            with closing(self.at(name)) as engine:
                existing = {tag for entry in engine.images() for tag in entry["RepoTags"] or ()}
            for image in self._images(name):
                if image not in existing:
                    archive = Path(self.wanted()["images"]["archives"][image])
                    assert self.lab.host(name).run(("docker", "load"), stdin=archive.read_bytes()).ok

        with ThreadPoolExecutor(len(self.hosts)) as pool:
            list(pool.map(load, names if self.loaded else ()))

    def _wipe(self, names: Iterable[str]) -> None:
        names = tuple(names)

        def wipe(name: str) -> None:
            host = self.lab.host(name)
            assert host.run(("sh", "-c", WIPE_SCRIPT), timeout=COMMAND_TIMEOUT_SECONDS).ok
            faults.start_engine(host)

        with ThreadPoolExecutor(len(self.hosts)) as pool:
            list(pool.map(wipe, names))
        self._load(names)

    def make_deployed(self) -> None:
        """Ensure that the inventory's overlay is deployed and proven on all hosts.

        If that fails on what an earlier test has left, the hosts are wiped first. On clean hosts it is a
        wrong result, and gets no second try.
        """
        before = self._state_or_wiped()
        if before != self.deployed:
            ran = self.deploy("--replace-network")
            if ran.status and self.pristine and diff_persistent_state(self.pristine, before):
                warnings.warn(f"the hosts are wiped of an earlier test's remains: {ran.said}", stacklevel=2)
                self._wipe(host.name for host in self.hosts)
                ran = self.deploy()
            ran.ok()
            self.deployed = self.state()

    def mend(self) -> None:
        """Run the test's undo actions, in reverse order."""
        while self.undo:
            self.undo.pop()()

    def drop(self, name: str, protocol: str, port: int, peer: str) -> None:
        """Drop a port between two hosts, until the end of the test."""
        host = self.lab.host(name)
        faults.drop_port(host, protocol, port, self.lab.host(peer).address)
        self.undo.append(lambda: faults.clear_faults(host))


@contextmanager
def open_bed(lab: Lab, folder: Path) -> Iterator[Bed]:
    """Yield a bed for a lab, with an inventory and known_hosts, and take the lab down afterwards."""
    try:
        bed = Bed(lab, folder)
        lab.write_inventory(bed.inventory)
        (bed.home / ".ssh").mkdir(parents=True, mode=0o700)
        shutil.copy(lab.known_hosts, bed.home / ".ssh/known_hosts")
        # Hosts that imitate another system stay as users have them.
        for host in () if lab.spec.profiles else lab.hosts:
            install_bytecode_cache(host.etc.parent)
        yield bed
    finally:
        lab.down()


# First an engine without a store: one whose store is gone can't remove its networks.
WIPE_SCRIPT = """\
systemctl --quiet disable --now overweave-boot.service overweave-backup.timer 2>/dev/null
systemctl --quiet disable --now overweave-address.service overweave-consul.service 2>/dev/null
systemctl --quiet disable --now overweave-tunnel.service overweave-monitor.service 2>/dev/null
systemctl --quiet disable overweave-guard-first.service 2>/dev/null
systemctl --quiet disable --now overweave-routed.service 2>/dev/null
sh /var/lib/overweave/routed/start.sh down 2>/dev/null
sh /etc/overweave/tunnel/guard.sh down 2>/dev/null
sh /etc/overweave/tunnel/routes.sh set < /dev/null 2>/dev/null
rm -rf /var/backups/overweave /var/lib/systemd/timers/stamp-overweave-backup.timer
rm -rf /etc/systemd/system/docker.service.d /etc/overweave /var/lib/overweave /etc/docker/daemon.json
rm -f /etc/systemd/system/overweave-boot.service /etc/systemd/system/overweave-backup.*
rm -f /etc/systemd/system/overweave-address.service /etc/systemd/system/overweave-consul.service
rm -f /etc/systemd/system/overweave-tunnel.service /etc/systemd/system/overweave-guard-first.service
rm -f /etc/systemd/system/overweave-monitor.service /etc/systemd/system/overweave-routed.service
systemctl daemon-reload
systemctl reset-failed docker docker.socket
systemctl stop docker.socket docker
systemctl start docker || exit
docker swarm leave --force > /dev/null 2>&1
docker ps -aq | xargs -r docker rm -fv
docker network ls -q --filter type=custom | xargs -r docker network rm
! ip link show docker_gwbridge > /dev/null 2>&1 || ip link delete docker_gwbridge
docker volume ls -q | xargs -r docker volume rm
docker images -q | sort -u | xargs -r docker rmi -f
"""


def get_persistent_state(states: Mapping[str, HostState]) -> dict[str, dict[str, Any]]:
    return {name: state.as_made for name, state in states.items()}


def diff_persistent_state(before: Mapping[str, HostState], after: Mapping[str, HostState]) -> list[str]:
    """Describe each difference in the hosts' persistent state, for a failure message."""
    return [
        f"{name}: {key}: {before[name].as_made[key]} became {state.as_made[key]}"
        for name, state in after.items()
        for key in state.as_made
        if state.as_made[key] != before[name].as_made[key]
    ]


def diff_full_state(before: Mapping[str, HostState], after: Mapping[str, HostState]) -> list[str]:
    """Describe the persistent differences, and also what was restarted or recreated."""
    return diff_persistent_state(before, after) + [
        f"{name}: {key}: {before[name].alive[key]} became {state.alive[key]}"
        for name, state in after.items()
        for key in state.alive
        if state.alive[key] != before[name].alive[key]
    ]


def make_directed_pairs(*hosts: str) -> set[tuple[str, str]]:
    return {(a, b) for a in hosts for b in hosts if a != b}


def find_red_pairs(proof: Mapping[str, Any]) -> dict[tuple[str, str], set[str]]:
    """Return the red pairs of a proof's JSON, each with its failed checks."""
    return {
        (p["from"], p["to"]): {name for name, check in p["checks"].items() if not check["ok"]}
        for p in proof["pairs"]
        if not p["green"]
    }


def load_json_report(path: Path) -> dict[str, Any]:
    found = json.loads(path.read_text())
    assert isinstance(found, dict)
    return found
