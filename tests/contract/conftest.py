"""A fake and a real implementation for each contract. The real ones run on one host of a small lab."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import fabric
import pytest
from tests.contract.fakes import FakeEngine, FakeHost, FakeStore, write_saved_image
from tests.lab.slot import SLOT, create_fresh_lab

from overweave.backends.cluster_store.clients.consul import ConsulHttp
from overweave.core.command import change_script
from overweave.core.errors import StoreError
from overweave.core.model import Access, Host, ImageArchive
from overweave.core.parallel import CancelFlag
from overweave.core.protocols import CallRecord
from overweave.inventory import load
from overweave.remote.clients.engine import EngineApi
from overweave.remote.ssh.host import SshHost
from overweave.remote.ssh.jump_hosts import JumpHosts

FAKE_AND_LAB = ["fake", pytest.param("lab", marks=pytest.mark.lab)]


@dataclass
class WriterSetup:
    """A `Writer`, the archive of an image with a shell, and a port that sends a banner."""

    writer: Any
    image: str
    archive: ImageArchive
    greeting: tuple[str, int]

    @property
    def engine(self):
        return self.writer.engine


@pytest.fixture(scope="module")
def lab_hosts(tmp_path_factory):
    """Connected hosts of a lab of one host, and its inventory."""
    lab = create_fresh_lab(f"c{SLOT}", hosts=1, subnet=f"10.98.{150 + SLOT}.0/24")
    try:
        path = tmp_path_factory.mktemp("lab") / "lab.yml"
        lab.write_inventory(path)
        fleet = load.load_fleet(path)
        config = fabric.Config(overrides={"load_ssh_configs": False})
        hosts = [
            SshHost(h, config, cancel=CancelFlag(), engine_over=EngineApi, jump_hosts=JumpHosts())
            for h in fleet.hosts
        ]
        for host in hosts:
            host.open()
        yield hosts, fleet
        for host in hosts:
            host.close()
    finally:
        lab.down()


@pytest.fixture
def breakable(lab_hosts):
    """Yield a separate connection to the lab host, which a test may break, and its log records."""
    _, fleet = lab_hosts
    records: list[CallRecord] = []
    config = fabric.Config(overrides={"load_ssh_configs": False})
    host = SshHost(
        fleet.hosts[0],
        config,
        cancel=CancelFlag(),
        engine_over=EngineApi,
        jump_hosts=JumpHosts(),
        record=records.append,
    )
    host.open()
    yield host, records
    host.close()


@pytest.fixture(params=FAKE_AND_LAB)
def place(request, tmp_path):
    if request.param == "fake":
        host = FakeHost(Host("h", Access("10.0.0.1")), tmp_path / "host", FakeEngine("h"))
        host.listens["127.0.0.1", 22] = BannerStream
        archive = ImageArchive(write_saved_image(tmp_path / "busybox.tar", "busybox:1.36"))
        return WriterSetup(host, "busybox:1.36", archive, ("127.0.0.1", 22))
    hosts, fleet = request.getfixturevalue("lab_hosts")
    image = fleet.images.probe
    return WriterSetup(hosts[0], image, fleet.images.archives[image], ("127.0.0.1", 22))


class BannerStream:
    """A stream that sends an SSH banner and nothing else."""

    def __init__(self):
        self._says = b"SSH-2.0-fake\r\n"

    def settimeout(self, seconds):
        pass

    def sendall(self, data):
        pass

    def recv(self, size):
        piece, self._says = self._says[:size], self._says[size:]
        return piece

    def close(self):
        pass


@pytest.fixture(scope="module")
def lab_store(lab_hosts):
    """Yield a Consul on the lab host that has a leader, and the leader reported before it was started."""
    from overweave.backends.cluster_store.certificates import CertificateSpec, Issuer, generate_ca, now
    from overweave.backends.cluster_store.facts.credentials import generate_credentials as fresh_credentials
    from overweave.backends.cluster_store.facts.credentials import render_secrets_file
    from overweave.backends.cluster_store.stores import consul
    from overweave.core.waiting import SystemClock, wait_until

    hosts, fleet = lab_hosts
    host, image = hosts[0], fleet.store.image
    host.engine.load_image(image, fleet.images.archives[image], lambda done, size: None)
    config = consul.render_config(
        fleet.store, address=host.reached_at, servers=[host.reached_at], server=True
    )
    host.do(change_script('mkdir -p "${1%/*}" && cat > "$1"', consul.CONFIG, stdin=config.encode()))
    credentials = fresh_credentials()
    write = 'umask 077 && cat > "$1"'
    host.do(change_script(write, consul.SECRETS, stdin=render_secrets_file(credentials, server=True)))
    issuer = Issuer(generate_ca(now()), {}, now())
    certificate = issuer.file(
        CertificateSpec(host.host.name, host.reached_at, consul.format_tls_server_name(fleet.store))
    )
    host.do(change_script(write, consul.TLS, stdin=certificate))
    spec = consul.build_container_spec(fleet.store, config)
    host.engine.create_container("consul", spec)
    store = ConsulHttp(
        lambda: host.stream("127.0.0.1", 8500), "Consul on host1", token=lambda: credentials.management
    )
    before = store.leader()
    host.engine.start_container("consul")
    clock = SystemClock(CancelFlag())
    wait_until(store.leader, what="no leader", seconds=30, clock=clock)

    def admits():
        # For a moment after its election, a leader answers "The ACL system is currently in legacy mode".
        with suppress(StoreError):
            return store.admits(credentials.management)

    wait_until(admits, what="no access", seconds=30, clock=clock)
    yield store, before
    host.engine.remove_container("consul")
    host.engine.remove_volume(consul.VOLUME)


@pytest.fixture(params=FAKE_AND_LAB)
def store(request):
    if request.param == "fake":
        return FakeStore()
    return request.getfixturevalue("lab_store")[0]


@pytest.fixture(params=FAKE_AND_LAB)
def silent_store(request):
    """Return a client for a store that is not running."""
    if request.param == "fake":
        return FakeStore(up=False)
    host = request.getfixturevalue("lab_hosts")[0][0]
    return ConsulHttp(lambda: host.stream("127.0.0.1", 1), "the store")
