"""Tests how plans are applied to stateful fake hosts, which tests/contract compares with real ones."""

from __future__ import annotations

import stat
import threading
from dataclasses import replace
from ipaddress import IPv4Address

import pytest
from tests.contract.fakes import FakeClock, FakeEngine, FakeHost, FakeStore, write_saved_image
from tests.contract.gossip import GossipStream, Memberlist

from overweave.agent.gossip.memberlist import GossipMember
from overweave.agent.gossip.serf import SerfEndpoint
from overweave.agent.model.docker_insides import GOSSIP_PORT
from overweave.backends.cluster_store.steps.consul_servers import FORGET_SECONDS, ForgetAgent
from overweave.backends.cluster_store.steps.endpoints import AnnounceLeft, DisconnectEndpoint
from overweave.backends.cluster_store.steps.store_keys import KeyWrite, PutKeys
from overweave.core.errors import (
    CommandFailed,
    DeadlineExceeded,
    EngineError,
    FleetError,
    Interrupted,
    OverweaveError,
    Refused,
)
from overweave.core.model import Access, Host, ImageArchive
from overweave.core.parallel import CancelFlag
from overweave.lab.waiting import wait_for
from overweave.remote.apply.fleet_context import Done, StepContext
from overweave.remote.apply.run import apply
from overweave.remote.facts.store.address_mask import encode_mask, mark_assigned, parse_mask
from overweave.remote.facts.system.before import PATH as RECORD_PATH
from overweave.remote.facts.system.before import Before
from overweave.remote.gossip.exchange import fetch_gossip_view
from overweave.remote.steps import (
    AwaitLeader,
    CreateNetwork,
    HoldAddresses,
    JoinGossip,
    LeaveNetwork,
    ProvideImage,
    RecordBefore,
    RejoinNetwork,
    RemoveContainer,
    RemoveFile,
    RemoveImage,
    RemoveNetwork,
    RemoveVolume,
    RestartEngine,
    RunContainer,
    Stage,
    StartContainer,
    UpgradeEngine,
    WriteFile,
    make_plan,
)
from overweave.remote.steps.gossip import GOSSIP_SECONDS
from overweave.remote.steps.store_waits import LEADER_SECONDS

DROP_IN = "/etc/systemd/system/docker.service.d/zz-overweave.conf"
NETWORK = {"Name": "n", "Driver": "overlay", "IPAM": {"Config": [{"Subnet": "10.9.0.0/24"}]}, "Options": {}}


class FakeFleet:
    """Fake hosts a, b and c, with the progress messages of the steps applied to them."""

    def __init__(self, folder):
        self.said = []
        self.hosts = {
            name: FakeHost(Host(name, Access(f"10.0.0.{i}")), folder / name)
            for i, name in enumerate("abc", 1)
        }
        self.clock, self.store, self.cancel = FakeClock(), FakeStore(), CancelFlag()
        self.gossip = {}

    def __getitem__(self, name):
        return self.hosts[name]

    def world(self):
        return StepContext(
            self.hosts, self.store, self.clock, self.cancel, lambda h, t: self.said.append((h, t))
        )

    def do(self, *steps):
        return self.stages(steps)

    def stages(self, *stages):
        return apply(
            make_plan(*(Stage(str(n), tuple(steps)) for n, steps in enumerate(stages))), self.world()
        )

    def speak(self, *names):
        """Start gossip on these hosts, with each engine knowing only itself."""
        for name in names:
            engine = Memberlist(f"node-{name}", IPv4Address(self[name].reached_at))
            self.gossip[name] = engine
            self[name].listens[self[name].reached_at, GOSSIP_PORT] = lambda engine=engine: GossipStream(
                engine
            )

    def join(self, *names):
        return JoinGossip("", "why", {n: self[n].reached_at for n in names})


@pytest.fixture
def hosts(tmp_path):
    return FakeFleet(tmp_path)


def read_file_mode(path):
    return oct(stat.S_IMODE(path.stat().st_mode))


def capture_error(call, kind=OverweaveError):
    with pytest.raises(kind) as caught:
        call()
    return str(caught.value)


def test_write_file_creates_folder_and_overwrites_without_leftovers(hosts):
    content = "[Service]\nExecStart=/x '$Y' \"ü\" `z` \\\n"
    hosts.do(WriteFile("a", "why", DROP_IN, content))
    path = hosts["a"].path(DROP_IN)
    assert (path.read_text(), read_file_mode(path), read_file_mode(path.parent)) == (
        content,
        "0o644",
        "0o755",
    )
    hosts.do(WriteFile("a", "why", DROP_IN, "new", content))
    assert path.read_text() == "new"
    assert list(path.parent.iterdir()) == [path], "nothing half-written stays"


def test_renamed_drop_in_replaces_former_file_without_restart(hosts):
    former = f"{DROP_IN.rpartition('/')[0]}/90-overweave.conf"
    hosts.do(WriteFile("a", "why", former, "old"))
    hosts.do(WriteFile("a", "why", DROP_IN, "new", "old", replaces=former))
    path = hosts["a"].path(DROP_IN)
    assert [(file, file.read_text()) for file in path.parent.iterdir()] == [(path, "new")]
    assert (hosts["a"].root / "systemctl.log").read_text() == "daemon-reload\n"


def test_file_saving_host_state_before_deployment_is_readable_only_by_root(hosts):
    before = Before(frozenset({"bridge"}), frozenset(), True)
    hosts.do(RecordBefore("b", "why", before))
    path = hosts["b"].path(RECORD_PATH)
    assert (path.read_text(), read_file_mode(path), read_file_mode(path.parent)) == (
        before.text(),
        "0o600",
        "0o700",
    )


def test_failed_file_write_error_names_host(hosts):
    hosts["a"].path("/etc").mkdir(parents=True)
    hosts["a"].path("/etc/systemd").touch()
    with pytest.raises(
        CommandFailed, match=f'^a: the step "write {DROP_IN}" ended with exit code 1'
    ) as caught:
        hosts.do(WriteFile("a", "why", DROP_IN, "x"))
    assert "Not a directory" in caught.value.output


@pytest.mark.parametrize(
    ("with_folder", "others", "left"),
    [(False, (), ["d"]), (True, (), []), (True, ("10-proxy.conf",), ["d", "d/10-proxy.conf"])],
)
def test_remove_file_deletes_folder_only_when_requested_and_empty(hosts, with_folder, others, left):
    folder = hosts["a"].path("/d")
    folder.mkdir(parents=True)
    for name in ("ours.conf", "ours.conf.new", *others):
        (folder / name).touch()
    for _ in range(2):  # what is gone already is no error
        hosts.do(RemoveFile("a", "why", "/d/ours.conf", with_folder))
        found = sorted(str(p.relative_to(folder.parent)) for p in folder.parent.rglob("*"))
        assert found == left


def test_engine_restart_reloads_units_resets_start_limit_and_reconnects(hosts):
    hosts.do(RestartEngine("a", "why"), prepare_run_step(hosts, "a"))
    assert (hosts["a"].root / "systemctl.log").read_text().splitlines() == [
        "daemon-reload",
        "reset-failed docker.service",
        "restart docker.service",
    ]
    assert hosts["a"].engine.container("c")["State"]["Running"], "a call after the restart is answered"
    assert hosts["b"].restarts == 0


def prepare_run_step(hosts, name, **more):
    hosts[name].engine.load_image(
        "x:1", ImageArchive(write_saved_image(hosts[name].root / "x.tar", "x:1")), lambda *_: None
    )
    return RunContainer(name, "why", "c", {"Image": "x:1", **more})


def test_engine_start_failure_quotes_journal(hosts):
    (hosts["a"].root / "wont-start").write_text("unable to configure the Docker daemon\nfailed\n")
    message = capture_error(lambda: hosts.do(RestartEngine("a", "why")))
    assert message == (
        "a: the engine does not start:\n"
        "    unable to configure the Docker daemon\n"
        "    failed\n"
        "  -> see `journalctl -u docker` on the host; `overweave destroy-overlay` restores its unit"
    )


class UpgradableEngine(FakeEngine):
    """An engine that reports the version that the file ``program`` held at its last start."""

    def __init__(self, where, program):
        super().__init__(where)
        self._program = program
        self._running = program.read_text()

    def restart(self):
        super().restart()
        self._running = self._program.read_text()

    def version(self):
        return super().version() | {"Version": self._running}


@pytest.fixture
def packaged(hosts):
    program = hosts["a"].root / "dockerd"
    program.write_text("20.10.5+dfsg1")
    hosts["a"].engine = UpgradableEngine("a", program)
    return hosts, program


def make_upgrade_step(program, installed_version):
    return UpgradeEngine("a", "why", f"printf {installed_version} > {program}", "20.10.24")


def test_upgrade_restarts_engine_still_running_old_version(packaged):
    hosts, program = packaged
    hosts.do(make_upgrade_step(program, "20.10.24+dfsg1"))
    assert "restart docker.service" in (hosts["a"].root / "systemctl.log").read_text()
    assert hosts["a"].engine.version()["Version"] == "20.10.24+dfsg1"


def test_upgrade_skips_restart_when_engine_runs_new_version(packaged):
    hosts, program = packaged
    program.write_text("20.10.24+dfsg1")
    hosts["a"].engine.restart()
    hosts.do(make_upgrade_step(program, "20.10.24+dfsg1"))
    assert not (hosts["a"].root / "systemctl.log").exists()


def test_upgrade_fails_on_command_error_or_wrong_version(packaged):
    hosts, program = packaged
    assert capture_error(lambda: hosts.do(make_upgrade_step(program, "20.10.7"))) == (
        f"a: after `printf 20.10.7 > {program}` the engine is Docker 20.10.7, not 20.10.24\n"
        "  -> run the command by hand on the host to see what it does, then give one that installs 20.10.24"
    )
    with pytest.raises(CommandFailed, match=r'^a: the step "upgrade .* `exit 7`" ended with exit code 7'):
        hosts.do(UpgradeEngine("a", "why", "exit 7", "20.10.24"))


def test_images_are_pulled_or_uploaded(hosts, tmp_path):
    hosts["a"].engine = FakeEngine("a", registry=["x:1"])
    archive = ImageArchive(write_saved_image(tmp_path / "y.tar", "y:1"))
    hosts.do(ProvideImage("a", "why", "x:1"), ProvideImage("a", "why", "y:1", archive))
    assert [image["RepoTags"] for image in hosts["a"].engine.images()] == [["x:1"], ["y:1"]]


def test_failed_image_pull_suggests_archive(hosts):
    assert capture_error(lambda: hosts.do(ProvideImage("b", "why", "x:1")), Refused) == (
        "b: image x:1 is neither on the host nor in an archive of the inventory, and can't be pulled: "
        "Get https://registry-1.docker.io/v2/: dial tcp: lookup registry-1.docker.io\n"
        "  -> run `docker save -o FILE x:1` on a machine that has the image, and add "
        '`images: {archives: {"x:1": "FILE"}}` to the inventory (`overweave init` writes one)'
    )


class UploadProgressEngine(FakeEngine):
    """An engine that reports an upload of ``size`` bytes in ten parts."""

    def __init__(self, size):
        super().__init__()
        self.size = size

    def load_image(self, image, archive, sent):
        for part in range(1, 11):
            sent(part * self.size // 10, self.size)


def test_only_large_image_upload_reports_progress(hosts, tmp_path):
    step = ProvideImage("a", "why", "x:1", ImageArchive(tmp_path / "x.tar"))
    hosts["a"].engine = UploadProgressEngine(20_000_000)
    hosts.do(step)
    assert [text for _, text in hosts.said[1:]] == [
        "upload image x:1: 30 % of 20 MB",
        "upload image x:1: 50 % of 20 MB",
        "upload image x:1: 80 % of 20 MB",
        "upload image x:1: 100 % of 20 MB",
    ]
    hosts.said.clear()
    hosts["a"].engine = UploadProgressEngine(1_000_000)
    hosts.do(step)
    assert hosts.said == [("a", "upload image x:1")]


def test_plan_steps_can_create_replace_start_and_remove_a_container(hosts):
    run = prepare_run_step(hosts, "a")
    engine = hosts["a"].engine
    hosts.do(run)
    first = engine.container("c")["Id"]
    assert capture_error(lambda: hosts.do(run), EngineError).startswith("a: creating container c: Conflict.")
    hosts.do(RunContainer("a", "why", "c", run.spec, replace=True))
    second = engine.container("c")
    assert (second["Id"] != first, second["State"]["Running"]) == (True, True)
    engine.restart()
    engine.hang_up()
    assert not engine.container("c")["State"]["Running"]
    hosts.do(StartContainer("a", "why", "c"))
    assert engine.container("c")["State"]["Running"]
    for _ in range(2):
        hosts.do(RemoveContainer("a", "why", "c"))
        assert engine.containers() == []


ANCHOR = "overweave-anchor-n-a"


def create_stale_endpoints(hosts, *names):
    """Create a network with endpoints of deleted containers, and return its engine."""
    hosts["a"].engine = FakeEngine("a", registry=["x:1"])
    hosts.do(CreateNetwork("a", "why", "n", NETWORK), ProvideImage("a", "why", "x:1"))
    hosts["a"].engine.left_behind |= {("n", name) for name in names}
    return hosts["a"].engine


def test_run_container_clears_stale_endpoint_with_same_name(hosts):
    engine = create_stale_endpoints(hosts, ANCHOR, "db")
    hosts.do(RunContainer("a", "why", ANCHOR, {"Image": "x:1", "HostConfig": {"NetworkMode": "n"}}))
    assert engine.container(ANCHOR)["State"]["Running"]
    assert engine.left_behind == {("n", "db")}


def test_remove_network_clears_stale_overweave_endpoints(hosts):
    engine = create_stale_endpoints(hosts, ANCHOR, "overweave-probe-0123abcd-b")
    hosts.do(RemoveNetwork("a", "why", "n"))
    assert "n" not in [network["Name"] for network in engine.networks()]


def test_gwbridge_is_removed_despite_stale_gateway_endpoints(hosts):
    """Containers leave such endpoints behind while their engine can't reach its store."""
    engine = hosts["a"].engine
    bridge = {**NETWORK, "Name": "docker_gwbridge", "Driver": "bridge"}
    hosts.do(CreateNetwork("a", "why", "docker_gwbridge", bridge))
    engine.left_behind |= {("docker_gwbridge", "gateway_6cf41a9b9d82")}
    hosts.do(RemoveNetwork("a", "why", "docker_gwbridge"))
    assert "docker_gwbridge" not in [network["Name"] for network in engine.networks()]


def test_network_removal_fails_rather_than_clear_stale_endpoint_of_users_container(hosts):
    engine = create_stale_endpoints(hosts, "db")
    assert capture_error(lambda: hosts.do(RemoveNetwork("a", "why", "n")), EngineError) == (
        "a: removing network n: error while removing network: network n has active endpoints\n"
        "  -> `docker network inspect n` lists its containers: disconnect or remove them first"
    )
    assert engine.left_behind == {("n", "db")}


def test_waiting_for_cluster_store_polls_until_a_leader_is_elected(hosts):
    hosts.store = FakeStore(elects_after=5)
    hosts.do(AwaitLeader("a", "why"))
    assert len(hosts.clock.pauses) == 5


def test_await_leader_times_out_when_store_is_down(hosts):
    hosts.store = FakeStore(up=False)
    assert capture_error(lambda: hosts.do(AwaitLeader("a", "why")), DeadlineExceeded) == (
        f"a: the store has elected no leader: not within {LEADER_SECONDS:g} s\n"
        "  -> see `docker logs consul` on the host"
    )


def test_create_network_is_idempotent(hosts):
    step = CreateNetwork("a", "why", "n", NETWORK)
    hosts.do(step)
    network_id = hosts["a"].engine.network("n")["Id"]
    hosts.do(step)
    assert hosts["a"].engine.network("n")["Id"] == network_id


def test_removal_steps_ignore_missing_resources(hosts):
    hosts.do(
        RemoveNetwork("a", "why", "n"),
        RemoveContainer("a", "why", "c"),
        RemoveVolume("a", "why", "v"),
        RemoveImage("a", "why", "x:1"),
        RemoveFile("a", "why", "/etc/nothing"),
    )


def test_removing_network_in_use_fails_with_hint(hosts):
    run = prepare_run_step(hosts, "a", HostConfig={"NetworkMode": "n"})
    hosts.do(CreateNetwork("a", "why", "n", NETWORK), run)
    assert capture_error(lambda: hosts.do(RemoveNetwork("a", "why", "n")), EngineError) == (
        "a: removing network n: error while removing network: network n has active endpoints\n"
        "  -> `docker network inspect n` lists its containers: disconnect or remove them first"
    )


def test_remove_network_retries_until_endpoints_are_released(hosts):
    hosts.do(
        CreateNetwork("a", "why", "n", NETWORK), prepare_run_step(hosts, "a", HostConfig={"NetworkMode": "n"})
    )
    engine, pause = hosts["a"].engine, hosts.clock.pause

    def let_go(seconds):
        pause(seconds)
        engine.remove_container("c")

    hosts.clock.pause = let_go
    hosts.do(RemoveNetwork("a", "why", "n"))
    assert [network["Name"] for network in engine.networks() if network["Name"] == "n"] == []


def test_removing_volume_or_image_in_use_fails(hosts):
    hosts.do(prepare_run_step(hosts, "a", HostConfig={"Binds": ["v:/data"]}))
    for step in (RemoveVolume("a", "why", "v"), RemoveImage("a", "why", "x:1")):
        with pytest.raises(EngineError) as caught:
            hosts.do(step)
        assert caught.value.status == 409
    hosts.do(RemoveContainer("a", "why", "c"), RemoveVolume("a", "why", "v"), RemoveImage("a", "why", "x:1"))
    assert (hosts["a"].engine.volumes(), hosts["a"].engine.images()) == ([], [])


def test_stages_run_sequentially_and_keep_step_order_per_host(hosts):
    files = [WriteFile(n, "why", f"/{k}", n) for k in "12" for n in "abc"]
    done = hosts.stages(files, [RestartEngine(n, "why") for n in "ab"], [RemoveFile("c", "why", "/1")])
    assert set(done.steps[:6]) == set(files)
    for name in "abc":
        assert [s.path for s in done.steps[:6] if s.host == name] == ["/1", "/2"]
    assert {s.host for s in done.steps[6:8]} == {"a", "b"}
    assert done.steps[8:] == [RemoveFile("c", "why", "/1")]
    assert ("a", "restart the engine: why") in hosts.said
    assert ("c", "remove /1") in hosts.said


def test_hosts_in_same_stage_run_in_parallel(hosts):
    together = threading.Barrier(3, timeout=10)
    for name in "abc":
        engine = hosts[name].engine
        pull = engine.pull_image
        engine.pull_image = lambda image, pull=pull: together.wait()
    assert len(hosts.do(*(ProvideImage(n, "why", "x:1") for n in "abc")).steps) == 3


def test_file_write_and_image_pull_run_concurrently_and_docker_restart_waits_for_both(hosts):
    def pull(image):
        wait_for(hosts["a"].path(DROP_IN).exists, 10, "the file")

    hosts["a"].engine.pull_image = pull
    image, file = ProvideImage("a", "why", "x:1"), WriteFile("a", "why", DROP_IN, "new")
    restart = RestartEngine("a", "why", ())
    assert hosts.do(image, file, restart).steps == [file, image, restart]


@pytest.mark.parametrize(("image", "path", "made"), [("y:1", "/b", "/a /b /c"), ("x:1", "/a/b", "/a x:1")])
def test_failed_image_pull_or_file_write_lets_parallel_steps_finish_but_skips_later_ones(
    hosts, image, path, made
):
    hosts["a"].engine = FakeEngine("a", registry=["x:1"])
    files = (WriteFile("a", "why", file_path, "new") for file_path in ("/a", path, "/c"))
    steps, done = (ProvideImage("a", "why", image), *files, RestartEngine("a", "why", ())), Done()
    assert capture_error(lambda: apply(make_plan(Stage("", steps)), hosts.world(), done)).startswith("a: ")
    assert [str(step).split()[-1] for step in done.steps] == made.split()


def test_failure_on_one_host_lets_other_hosts_finish_current_stage_then_aborts_plan(hosts):
    (hosts["b"].root / "wont-start").touch()
    with pytest.raises(OverweaveError, match=r"^b: the engine does not start:"):
        hosts.stages(
            [step for n in "abc" for step in (RestartEngine(n, "why"), WriteFile(n, "why", "/after", "x"))],
            [WriteFile(n, "why", "/later", "x") for n in "abc"],
        )
    assert [hosts[n].path("/after").exists() for n in "abc"] == [True, False, True]
    assert not any(hosts[n].path("/later").exists() for n in "abc")


def test_fleet_error_lists_every_failed_host(hosts):
    hosts["a"].gone = hosts["c"].gone = True
    with pytest.raises(FleetError) as caught:
        hosts.do(*(WriteFile(n, "why", "/x", "x") for n in "abc"))
    assert str(caught.value) == "a: the ssh connection is gone\nc: the ssh connection is gone"
    assert caught.value.exit_code == 3


class StuckNamespaceEngine(FakeEngine):
    """An engine with a half made namespace of its network."""

    def start_container(self, name):
        raise EngineError(
            f'starting container {name}: failed to create bridge "ov-000100-d2641": file exists',
            host=self._where,
        )


def test_known_docker_error_gets_cause_and_fix_appended_even_when_no_rollback_runs(hosts):
    cause = "cause on {0}: the engine is stuck with a namespace of that network that it has made only half of"
    error = '{0}: starting container c: failed to create bridge "ov-000100-d2641": file exists'
    journal_hint = "  -> see `journalctl -u docker` on the host"
    repair_hint = "  -> `overweave repair` restarts the engine, if you let it"
    hosts["a"].engine = StuckNamespaceEngine("a")
    assert capture_error(lambda: hosts.do(StartContainer("a", "why", "c"))).splitlines() == [
        error.format("a"),
        journal_hint,
        "  " + cause.format("a"),
        "  " + repair_hint,
    ]
    hosts["b"].engine = StuckNamespaceEngine("b")
    both = capture_error(lambda: hosts.do(StartContainer("a", "why", "c"), StartContainer("b", "why", "c")))
    assert both.splitlines() == [
        error.format("a"),
        journal_hint,
        error.format("b"),
        journal_hint,
        *("  " + line for name in "ab" for line in (cause.format(name), repair_hint)),
    ]


def test_a_cancelled_run_changes_nothing(hosts):
    hosts.cancel.set()
    with pytest.raises(Interrupted):
        hosts.do(WriteFile("a", "why", "/x", "x"))
    assert not hosts["a"].path("/x").exists()


def test_waiting_for_gossip_to_converge_returns_immediately_when_there_is_no_partition(hosts):
    hosts.speak("a")
    assert hosts.do(hosts.join("a")).islands == []
    assert hosts.clock.pauses == []


def test_join_gossip_heals_and_reports_partitions(hosts):
    hosts.speak("a", "b", "c")
    hosts.gossip["b"].merge(hosts.gossip["c"].members())
    hosts.gossip["c"].merge(hosts.gossip["b"].members())
    done = hosts.do(hosts.join("a", "b", "c"))
    assert done.islands == [("b", "c"), ("a",)]
    assert {n: sorted(g.seen()) for n, g in hosts.gossip.items()} == {
        "a": ["node-b", "node-c"],
        "b": ["node-a", "node-c"],
        "c": ["node-a", "node-b"],
    }
    assert [text for _, text in hosts.said] == [
        "wait until the 3 engines see each other by gossip",
        "gossip is split: b, c | a",
    ]
    assert len(hosts.clock.pauses) <= 2


def test_join_gossip_revives_member_marked_dead(hosts):
    hosts.speak("a", "b")
    hosts.gossip["a"].known["node-b"] = GossipMember("node-b", IPv4Address("10.0.0.2"), 7946, 7, 2)
    hosts.do(hosts.join("a", "b"))
    assert hosts.gossip["a"].seen() == ["node-b"]


def test_gossip_join_waits_for_docker_daemon_that_opens_its_gossip_port_late(hosts):
    hosts.speak("a", "b")
    listens = hosts["b"].listens
    late = dict(listens)
    listens.clear()
    pause = hosts.clock.pause

    def pause_and_come_up(seconds):
        pause(seconds)
        if len(hosts.clock.pauses) == 4:
            listens.update(late)

    hosts.clock.pause = pause_and_come_up
    done = hosts.do(hosts.join("a", "b"))
    assert done.islands == [("a",), ("b",)]
    assert hosts.gossip["b"].seen() == ["node-a"]


def test_join_gossip_timeout_names_unresponsive_engines(hosts):
    hosts.speak("a")
    assert capture_error(lambda: hosts.do(hosts.join("a", "b", "c")), DeadlineExceeded) == (
        f"not all engines see each other by gossip after {GOSSIP_SECONDS:g} s: no gossip from b, c\n"
        "  -> open TCP and UDP 7946 between all hosts, in both directions"
    )


def test_join_gossip_timeout_names_partitioned_engines(hosts):
    hosts.speak("a", "b")
    for engine in hosts.gossip.values():
        engine.merge = lambda members: None
    assert capture_error(lambda: hosts.do(hosts.join("a", "b")), DeadlineExceeded) == (
        f"not all engines see each other by gossip after {GOSSIP_SECONDS:g} s: a does not see b; b does not "
        "see a\n"
        "  -> open TCP and UDP 7946 between all hosts, in both directions"
    )


class HangUpOnPushStream:
    """A gossip stream whose engine hangs up when members are pushed to it."""

    def __init__(self, memberlist):
        self.inner, self.told = GossipStream(memberlist), False
        self.settimeout, self.close = self.inner.settimeout, self.inner.close

    def sendall(self, data):
        self.told = b"Name" in data
        self.inner.sendall(data)

    def recv(self, size):
        return b"" if self.told else self.inner.recv(size)


def test_gossip_join_timeout_names_host_that_closes_connection_when_sent_member_list(hosts):
    hosts.speak("a", "b")
    hosts.gossip["a"].merge(hosts.gossip["b"].members())
    hosts["b"].listens[hosts["b"].reached_at, GOSSIP_PORT] = lambda: HangUpOnPushStream(hosts.gossip["b"])
    message = capture_error(lambda: hosts.do(hosts.join("a", "b")))
    assert message.startswith("not all engines see each other by gossip after 45 s: b does not see a\n")


def test_fetching_hosts_gossip_state_returns_its_members_or_none_without_valid_reply(hosts):
    hosts.speak("a")
    found = fetch_gossip_view(hosts["a"], "10.0.0.1")
    assert (found.address, [m.name for m in found.members]) == (IPv4Address("10.0.0.1"), ["node-a"])
    assert fetch_gossip_view(hosts["b"], "10.0.0.2") is None
    hosts["b"].listens["10.0.0.2", GOSSIP_PORT] = lambda: NonGossipStream()
    assert fetch_gossip_view(hosts["b"], "10.0.0.2") is None


class NonGossipStream:
    def settimeout(self, seconds):
        pass

    def sendall(self, data):
        pass

    def recv(self, size):
        return b"SSH-2.0-OpenSSH\r\n"

    def close(self):
        pass


ADDRESS_MASK = (
    b'{"id":"GlobalDefault/10.9.0.0/24","sequence":"AAAAAAAAAQAAAAAAAAAA/cAAAAAAAAAAAAAAAQAA'
    b'AAAAAAAAAAAABgAAAAEAAAAAAAAAAQ=="}'
)


def test_network_reconnect_gives_container_new_ip_and_marks_requested_ip_as_allocated(hosts):
    hosts["a"].engine = FakeEngine("a", registry=["x:1"])
    hosts.do(
        CreateNetwork("a", "why", "n", NETWORK),
        ProvideImage("a", "why", "x:1"),
        RunContainer("a", "why", "web", {"Image": "x:1", "HostConfig": {"NetworkMode": "n"}}),
    )
    before = hosts["a"].engine.container("web")["NetworkSettings"]["Networks"]["n"]["IPAddress"]
    hosts.store.put("k", ADDRESS_MASK)
    keep = HoldAddresses("a", "why", "k", "10.9.0.0/24", ("10.9.0.7",))
    hosts.do(RejoinNetwork("a", "why", "web", "n", "n", keep))
    assert parse_mask(hosts.store.get("k")).is_assigned(7)
    after = hosts["a"].engine.container("web")["NetworkSettings"]["Networks"]["n"]["IPAddress"]
    assert after != before


DISCONNECT_STEP = DisconnectEndpoint("a", "why", "e1", "db", "n", "n")
ENDPOINT_KEY = "docker/network/v1.0/endpoint/n/e1/"


class IdPrefixEngine(FakeEngine):
    """An engine that finds a container by an ID prefix, as real ones do.

    ``off`` lists the endpoints that it has disconnected.
    """

    def __init__(self, *names):
        super().__init__("a")
        self.off, self.names = [], names

    def container(self, name):
        if name not in self.names:
            raise EngineError(f"No such container: {name}", status=404)
        return {"Id": "db" * 32, "Name": "/web"}

    def disconnect(self, network, endpoint):
        self.off.append(endpoint)


def test_stale_endpoint_is_disconnected_by_name(hosts):
    hosts["a"].engine = IdPrefixEngine()
    hosts.store.put(ENDPOINT_KEY, b"{}")
    hosts.do(DISCONNECT_STEP)
    assert hosts["a"].engine.off == ["db"]


def test_disconnect_skips_endpoint_missing_from_store(hosts):
    hosts["a"].engine = IdPrefixEngine("db")
    hosts.do(DISCONNECT_STEP)
    assert hosts["a"].engine.off == []


def test_disconnect_refuses_endpoint_name_matching_container_id_prefix(hosts):
    hosts["a"].engine = IdPrefixEngine("db")
    hosts.store.put(ENDPOINT_KEY, b"{}")
    assert capture_error(lambda: hosts.do(DISCONNECT_STEP), Refused) == (
        "a: endpoint db of network n can't be disconnected here: the engine takes that name for its "
        "container web (dbdbdbdbdbdb)\n"
        "  -> `docker network disconnect -f n db` on a host that has no container of that name, and none "
        "whose id begins with it"
    )
    assert hosts["a"].engine.off == []


class FlakyConnectEngine(FakeEngine):
    """An engine with container ``web`` on network ``n``.

    Connecting first raises ``error``, if given, and then fails ``fails`` times.
    """

    def __init__(self, fails=0, error=None):
        super().__init__("a")
        self.fails, self.error, self.on, self.settings = fails, error, True, []

    def container(self, name):
        settings = {
            "Aliases": ["www", "abcdef012345"],
            "Links": ["db:database"],
            "DriverOpts": {"k": "v"},
            "IPAMConfig": {"IPv4Address": "10.9.0.5"},
        }
        networks = {"n": settings} if self.on else {}
        return {"Id": "abcdef012345" + "0" * 52, "Name": "/web", "NetworkSettings": {"Networks": networks}}

    def network(self, name):
        return {"Containers": {self.container("web")["Id"]: {}} if self.on else {}}

    def disconnect(self, network, endpoint):
        if not self.on:
            raise EngineError("container abcdef is not connected to network n", status=500)
        self.on = False

    def connect(self, network, container, settings):
        self.settings.append(settings)
        if self.error:
            error, self.error = self.error, None
            raise error
        if self.fails:
            self.fails -= 1
            raise EngineError("no store", status=500)
        self.on = True


PRESERVED_SETTINGS = {
    "Aliases": ["www"],
    "Links": ["db:database"],
    "DriverOpts": {"k": "v"},
    "IPAMConfig": {"IPv4Address": "10.9.0.5"},
}
REJOIN = RejoinNetwork("a", "why", "web", "n", "n")
MANUAL_RECONNECT_HINT = (
    "run `docker network connect --alias www --link db:database --driver-opt k=v --ip 10.9.0.5 n web` "
    "on the host"
)


@pytest.mark.parametrize("fails", [0, 1, 3])
def test_network_reconnect_keeps_container_aliases_and_options_on_every_retry(hosts, fails):
    hosts["a"].engine = FlakyConnectEngine(fails)
    hosts.do(REJOIN)
    assert hosts["a"].engine.on
    assert hosts["a"].engine.settings == [PRESERVED_SETTINGS] * (fails + 1)


@pytest.mark.parametrize("there", [None, "another"])
def test_network_reconnect_skips_container_that_was_removed_or_replaced_meanwhile(hosts, there):
    class Other(FlakyConnectEngine):
        def container(self, name):
            if there is None:
                raise EngineError("No such container: web", status=404)
            return {"Id": "9" * 64, "NetworkSettings": {"Networks": {"n": {"EndpointID": there}}}}

    hosts["a"].engine = Other()
    hosts.do(replace(REJOIN, endpoint="seen"))
    assert hosts["a"].engine.settings == []


def test_continue_on_error_runs_later_stages_and_reports_all_failures(hosts):
    done = Done()
    last_stage = Stage("rows", (WriteFile("a", "why", DROP_IN, "x"),))
    plan = make_plan(*(Stage(str(n), (StartContainer("a", "why", f"gone{n}"),)) for n in (1, 2)), last_stage)
    message = capture_error(lambda: apply(plan, hosts.world(), done, go_on=True))
    assert message.startswith("a: starting container gone1: No such container: gone1")
    assert "\n  and then: a: starting container gone2: No such container: gone2" in message
    assert done.steps == list(last_stage.steps)
    assert hosts["a"].path(DROP_IN).read_text() == "x"


def test_container_is_reconnected_and_error_raised_when_reserving_ip_in_store_fails(hosts):
    hosts["a"].engine = FlakyConnectEngine()
    keep = HoldAddresses("a", "why", "k", "10.9.0.0/24", ("10.9.0.7",))
    message = capture_error(lambda: hosts.do(RejoinNetwork("a", "why", "web", "n", "n", keep)))
    assert message.startswith("a: the store can't mark addresses of 10.9.0.0/24 as taken: it is gone\n")
    assert hosts["a"].engine.on


def test_failed_network_reconnect_suggests_docker_network_connect_command(hosts):
    hosts["a"].engine = FlakyConnectEngine(fails=1000)
    assert (
        capture_error(lambda: hosts.do(REJOIN))
        == f"a: web is disconnected from n: no store\n  -> {MANUAL_RECONNECT_HINT}"
    )


def test_ctrl_c_after_network_disconnect_reconnects_container_before_exiting(hosts):
    class Cancels(FlakyConnectEngine):
        def disconnect(self, network, endpoint):
            super().disconnect(network, endpoint)
            hosts.cancel.set()

    hosts["a"].engine = Cancels(error=Interrupted("interrupted"))
    assert capture_error(lambda: hosts.do(REJOIN), Interrupted) == "a: interrupted"
    assert hosts["a"].engine.on
    assert hosts["a"].engine.settings == [PRESERVED_SETTINGS] * 2


def test_ctrl_c_prints_manual_connect_command_if_container_cannot_be_reconnected(hosts):
    hosts["a"].engine = FlakyConnectEngine(fails=1000, error=Interrupted("interrupted"))
    message = capture_error(lambda: hosts.do(REJOIN), Interrupted)
    assert message == f"a: interrupted: web is disconnected from n\n  -> {MANUAL_RECONNECT_HINT}"
    assert hosts.said[-1] == (
        "a",
        f"web is disconnected from n: {MANUAL_RECONNECT_HINT[4:].removesuffix(' on the host')}",
    )


def test_address_reservation_is_idempotent_and_keeps_concurrent_writes(hosts):
    class Busy(FakeStore):
        """Another engine gives out 10.9.0.9 between the read and the first write."""

        def swap(self, key, old, new):
            if not self.others:
                self.others = True
                mask = mark_assigned(parse_mask(self.get(key)), [9])
                self.put(key, encode_mask(mask))
            return super().swap(key, old, new)

    hosts.store = Busy()
    hosts.store.others = False
    hosts.store.put("k", ADDRESS_MASK)
    hold = HoldAddresses("a", "why", "k", "10.9.0.0/24", ("10.9.0.7", "10.9.0.8"))
    hosts.do(hold)
    mask = parse_mask(hosts.store.get("k"))
    assert [n for n in range(256) if mask.is_assigned(n)] == [0, 1, 7, 8, 9, 255]
    assert mask.free == 250
    value = hosts.store.get("k")
    hosts.do(hold)
    assert hosts.store.get("k") == value


@pytest.mark.parametrize(
    ("value", "address", "why"),
    [
        (None, "10.9.0.7", "it is gone"),
        (b"no mask", "10.9.0.7", "Expecting value: line 1 column 1 (char 0)"),
        (ADDRESS_MASK, "10.8.0.1", "10.8.0.1 is not in 10.9.0.0/24"),
    ],
)
def test_failed_address_reservation_reports_reason(hosts, value, address, why):
    if value is not None:
        hosts.store.put("k", value)
    text = capture_error(lambda: hosts.do(HoldAddresses("a", "why", "k", "10.9.0.0/24", (address,))))
    assert text == (
        f"a: the store can't mark addresses of 10.9.0.0/24 as taken: {why}\n"
        "  -> run `overweave doctor`: containers have these addresses, and others may get them too"
    )


KEY_WRITES = (KeyWrite("k/new", None, b"1"), KeyWrite("k/old", b"1", b"2"), KeyWrite("k/gone", b"3", None))


def test_put_keys_creates_updates_and_deletes_idempotently(hosts):
    hosts.store.put("k/old", b"1")
    hosts.store.put("k/gone", b"3")
    for _ in range(2):
        hosts.do(PutKeys("a", "why", "write", KEY_WRITES))
        assert hosts.store.tree("k/") == {"k/new": b"1", "k/old": b"2"}


@pytest.mark.parametrize("other", [b"7", None])
def test_put_keys_refuses_to_overwrite_concurrent_change(hosts, other):
    if other is not None:
        hosts.store.put("k/old", other)
    text = capture_error(lambda: hosts.do(PutKeys("a", "why", "write", KEY_WRITES)))
    assert text == (
        "a: somebody else has changed k/old in the store in the meantime\n"
        "  -> run the same command again: it goes on with what is still missing"
    )
    assert hosts.store.get("k/old") == other
    assert hosts.store.get("k/new") == b"1"


def test_removing_consul_agent_from_cluster_is_idempotent(hosts):
    hosts.store.join("host3", "10.0.0.3", server=True)
    assert [peer["ID"] for peer in hosts.store.servers()][1:] == ["id of host3"]
    step = ForgetAgent("a", "why", "host3", "id of host3")
    hosts.do(step)
    assert len(hosts.store.servers()) == len(hosts.store.catalog()) == 1
    assert [m["Status"] for m in hosts.store.members()] == [1, 3]
    hosts.do(step)
    hosts.do(ForgetAgent("a", "why", "nobody"))


def test_removing_consul_agent_times_out_when_it_stays_in_member_list(hosts):
    """An agent that is still running announces itself again at once."""
    hosts.store.join("host3", "10.0.0.3")
    hosts.store.force_leave = lambda node: None
    assert capture_error(lambda: hosts.do(ForgetAgent("a", "why", "host3")), DeadlineExceeded) == (
        f"a: the store still lists its agent host3: not within {FORGET_SECONDS:g} s\n"
        "  -> does that host still run? `overweave store-status` shows it"
    )


def test_leave_network_disconnects_container_idempotently(hosts):
    engine = hosts["a"].engine
    engine.create_network(NETWORK)
    engine._images.add("busybox:latest")
    engine.create_container("web", {"Image": "busybox", "HostConfig": {"NetworkMode": "n"}})
    engine.start_container("web")
    step = LeaveNetwork("a", "why", "web", "n", "n")
    hosts.do(step)
    assert engine.container("web")["NetworkSettings"]["Networks"] == {}
    hosts.do(step)
    engine.remove_container("web")
    hosts.do(step)
    assert hosts.clock.pauses == []


def test_telling_docker_that_an_endpoint_is_gone_fails_when_gossip_port_is_unreachable(hosts):
    gone = (SerfEndpoint("10.0.0.3", "a" * 64, "b" * 64, "10.9.0.2", "255.255.255.0", "02:42:0a:09:00:02"),)
    assert capture_error(lambda: hosts.do(AnnounceLeft("a", "why", "10.0.0.1", gone))).startswith(
        "a: no connection to 10.0.0.1 port 7946 from the host"
    )
