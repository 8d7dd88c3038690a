"""The test bed of the lab tests: three hosts, the real commands, and what is on the hosts.

Tests run `fab` of this environment as a user does, in a process of its own, and look at the hosts
past ssh: through the lab, and through the engines' own sockets.
"""

from __future__ import annotations

import base64
import json
import re
import shutil
import signal
import subprocess
import sys
import threading
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import docker
import docker.errors
import requests
import yaml
from tests.lab.bytecode_cache import install_bytecode_cache
from tests.lab.host_state import (
    WIPE_SCRIPT,
    HostState,
    diff_persistent_state,
    get_persistent_state,
    read_settled_state,
)
from tests.lab.outcome import (
    CommandOutcome,
)
from tests.lab.overlays import loop_over_overlays
from tests.lab.preloaded import Preloaded, select_variables

from overweave.backends.cluster_store.facts.credentials import OPERATOR_TOKEN_FILE
from overweave.core.errors import DeadlineExceeded
from overweave.lab import Lab, LabHost, faults
from overweave.lab.waiting import wait_for

CHECKOUT = Path(__file__).parents[2]
FAB = Path(sys.executable).with_name("fab")
OVERWEAVE = Path(sys.executable).with_name("overweave")
ENGINE_DOWN_ERRORS = (docker.errors.DockerException, requests.RequestException)
"""The errors of a call to an engine that is down, or goes down during the call."""
COMMAND_TIMEOUT_SECONDS = 600
"""The longest that one command may take, on a busy machine."""


DROP_IN = "/etc/systemd/system/docker.service.d/zz-overweave.conf"
PROBE_LABEL = "io.overweave.probe"


CONSUL_CURL = f'curl -sf -H "X-Consul-Token: $(cat {OPERATOR_TOKEN_FILE})"'
"""A curl command with the store's management token, for a host that runs a server."""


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
        variables = {**select_variables(), "HOME": str(self.home), **(environment or {})}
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
        spaces = loop_over_overlays("nsenter --net=$space ip -d -o link")
        (number,) = re.findall(r" vxlan id (\d+) ", self.do(name, spaces))
        return int(number)

    def state(self) -> dict[str, HostState]:
        """Take a snapshot of every host."""
        with ThreadPoolExecutor(len(self.hosts)) as pool:
            states = pool.map(partial(read_settled_state, connect=self.at), self.hosts)
            return dict(zip((h.name for h in self.hosts), states, strict=True))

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
