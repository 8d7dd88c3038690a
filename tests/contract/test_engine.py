"""The `Engine` contract, for the unit tests' fake and a real engine over ssh."""

from __future__ import annotations

import contextlib
import tarfile

import pytest
from tests.contract.oci import write_oci_layout

from overweave.agent.model.labels import PROBE_LABEL
from overweave.backends.swarm.services.probe import build_probe_spec as service_spec
from overweave.core.command import Secret
from overweave.core.errors import EngineError, UsageError
from overweave.core.model import ImageArchive
from overweave.lab.waiting import wait_for
from overweave.remote.facts.swarm.nodes import SwarmMembership, gather_nodes, parse_membership
from overweave.remote.steps.containers import MISSING_PROGRAM_ERROR
from overweave.remote.steps.endpoints import NOT_CONNECTED

IDLE_COMMAND = ["sh", "-c", "exec sleep 600"]


@pytest.fixture
def engine(place):
    """Yield an engine with the test image loaded, and remove what the test created afterwards."""
    engine = place.engine
    if place.image not in list_image_tags(engine):
        engine.load_image(place.image, place.archive, lambda done, size: None)
    yield engine
    for name in ("one", "two"):
        engine.remove_container(name)
    for remove, name in (
        (engine.remove_network, "blue"),
        (engine.remove_volume, "data"),
        (engine.remove_image, "plain:1"),
    ):
        with contextlib.suppress(EngineError):
            remove(name)


def list_image_tags(engine):
    return {tag for image in engine.images() for tag in image.get("RepoTags") or ()}


def make_container_spec(place, **host):
    return {
        "Image": place.image,
        "Cmd": IDLE_COMMAND,
        "Labels": {"k": "v"},
        "HostConfig": {"NetworkMode": "none"} | host,
    }


def list_container_names(engine):
    return {name.lstrip("/") for c in engine.containers() for name in c["Names"]}


def find_listed_container(engine, name):
    return next(c for c in engine.containers() if f"/{name}" in c["Names"])


def is_attached(engine, container, network):
    return engine.container(container)["Id"] in engine.network(network)["Containers"]


@contextlib.contextmanager
def expect_engine_error(status, prefix):
    with pytest.raises(EngineError) as caught:
        yield caught
    assert caught.value.status == status
    assert caught.value.message.startswith(prefix)
    assert caught.value.host


def test_version_and_info_report_same_version(engine):
    assert engine.version()["Version"] == engine.info()["ServerVersion"]


def test_load_image_adds_tag_and_reports_progress(place, engine):
    engine.remove_image(place.image)
    assert place.image not in list_image_tags(engine)
    progress = []
    engine.load_image(place.image, place.archive, lambda done, size: progress.append((done, size)))
    assert place.image in list_image_tags(engine)
    size = place.archive.path.stat().st_size
    assert progress[-1] == (size, size)
    assert progress == sorted(progress)


def test_plain_tar_loads_under_requested_tag(engine, tmp_path):
    (tmp_path / "hello").write_text("x")
    with tarfile.open(tmp_path / "plain.tar", "w") as tar:
        tar.add(tmp_path / "hello", "hello")
    archive = ImageArchive(tmp_path / "plain.tar", entrypoint=("/hello",))
    engine.load_image("plain:1", archive, lambda done, size: None)
    assert "plain:1" in list_image_tags(engine)


def test_oci_layout_loads_under_requested_tag(engine, tmp_path):
    architecture = engine.version().get("Arch", "amd64")
    archive = write_oci_layout(tmp_path / "oci.tar", architecture, "s390x", name="docker.io/library/plain:1")
    engine.load_image("plain:1", archive, lambda done, size: None)
    assert "plain:1" in list_image_tags(engine)
    engine.create_container("one", {"Image": "plain:1"})


def test_load_image_refuses_archive_that_lacks_the_requested_image(place, engine):
    with pytest.raises(UsageError) as caught:
        engine.load_image("other:1", place.archive, lambda done, size: None)
    path = place.archive.path
    assert str(caught.value) == (
        f"image archive {path} does not contain other:1\n  -> create it with `docker save -o {path.name} "
        "other:1`"
    )


@pytest.mark.parametrize(
    ("content", "reason"),
    [(None, "No such file or directory"), (b"no tar at all" * 99, "file could not be opened")],
)
def test_unreadable_archive_is_refused(engine, tmp_path, content, reason):
    path = tmp_path / "x.tar"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(UsageError) as caught:
        engine.load_image("x:1", ImageArchive(path), lambda done, size: None)
    assert str(caught.value).startswith(f"image archive {path}: {reason}")
    assert caught.value.hint == "create it with `docker save -o x.tar x:1`"


@pytest.mark.lab
def test_start_error_names_program_missing_from_image(lab_hosts):
    (host, *_), fleet = lab_hosts
    image = fleet.images.probe
    host.engine.load_image(image, fleet.images.archives[image], lambda done, size: None)
    host.engine.create_container("one", {"Image": image, "Cmd": ["no-such-program"]})
    try:
        with expect_engine_error(400, "starting container one: ") as caught:
            host.engine.start_container("one")
    finally:
        host.engine.remove_container("one")
    assert f'"no-such-program": {MISSING_PROGRAM_ERROR}' in caught.value.message


def test_container_start_and_removal_are_idempotent(place, engine):
    container_id = engine.create_container("one", make_container_spec(place))
    assert (find_listed_container(engine, "one")["State"], engine.container("one")["State"]["Running"]) == (
        "created",
        False,
    )
    assert (engine.container("one")["Id"], find_listed_container(engine, "one")["Labels"]) == (
        container_id,
        {"k": "v"},
    )
    for _ in range(2):  # what runs already is no error
        engine.start_container("one")
        assert (
            find_listed_container(engine, "one")["State"],
            engine.container("one")["State"]["Running"],
        ) == (
            "running",
            True,
        )
    for _ in range(2):  # what is gone already is no error
        engine.remove_container("one")
        assert "one" not in list_container_names(engine)


def test_duplicate_container_name_is_refused(place, engine):
    engine.create_container("one", make_container_spec(place))
    with expect_engine_error(409, "creating container one: Conflict. The container name"):
        engine.create_container("one", make_container_spec(place))


def test_missing_objects_give_404(place, engine):
    with expect_engine_error(404, "creating container one: No such image: nothing:1"):
        engine.create_container("one", make_container_spec(place) | {"Image": "nothing:1"})
    with expect_engine_error(404, "inspecting container one: No such container: one"):
        engine.container("one")
    with expect_engine_error(404, "starting container one: No such container: one"):
        engine.start_container("one")
    with expect_engine_error(404, "inspecting network blue: network blue not found"):
        engine.network("blue")
    with expect_engine_error(404, "removing network blue: network blue not found"):
        engine.remove_network("blue")
    with expect_engine_error(404, "removing volume data: get data: no such volume"):
        engine.remove_volume("data")
    with expect_engine_error(404, "removing image nothing:1: No such image: nothing:1"):
        engine.remove_image("nothing:1")


def test_end_container_removes_auto_remove_container(place, engine):
    engine.create_container("one", make_container_spec(place, AutoRemove=True))
    engine.start_container("one")
    for _ in range(2):
        engine.end_container("one")
        assert "one" not in list_container_names(engine)


def test_container_sharing_network_namespace_lists_no_networks(place, engine):
    engine.create_container("one", make_container_spec(place))
    engine.create_container("two", make_container_spec(place, NetworkMode="container:one"))
    with expect_engine_error(409, "starting container two: cannot join network of a non running container: "):
        engine.start_container("two")
    engine.start_container("one")
    engine.start_container("two")
    assert engine.container("two")["NetworkSettings"]["Networks"] == {}
    assert engine.container("two")["State"]["Running"]


def test_end_container_removes_never_started_container(place, engine):
    engine.create_container("one", make_container_spec(place, AutoRemove=True))
    engine.end_container("one")
    assert "one" not in list_container_names(engine)


BLUE_NETWORK = {
    "Name": "blue",
    "Driver": "bridge",
    "CheckDuplicate": True,
    "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.197.0.0/24"}]},
    "Options": {"com.docker.network.driver.mtu": "1400"},
}


def test_network_is_created_once_listed_and_removed(engine):
    network_id = engine.create_network(BLUE_NETWORK)
    found = engine.network("blue")
    assert (found["Id"], found["Driver"], found["Scope"]) == (network_id, "bridge", "local")
    assert found["IPAM"]["Config"][0]["Subnet"] == "10.197.0.0/24"
    assert found["Options"] == BLUE_NETWORK["Options"]
    assert "blue" in {n["Name"] for n in engine.networks()}
    with expect_engine_error(409, "creating network blue: network with name blue already exists"):
        engine.create_network(BLUE_NETWORK)
    engine.remove_network("blue")
    assert "blue" not in {n["Name"] for n in engine.networks()}


def test_network_removal_fails_until_endpoints_are_disconnected(place, engine):
    engine.create_network(BLUE_NETWORK)
    engine.create_container("one", make_container_spec(place, NetworkMode="blue"))
    engine.start_container("one")
    address = engine.container("one")["NetworkSettings"]["Networks"]["blue"]["IPAddress"]
    assert address.startswith("10.")
    with expect_engine_error(403, "removing network blue: error while removing network: network blue"):
        engine.remove_network("blue")
    engine.disconnect("blue", "one")
    engine.connect("blue", "one", {"Aliases": ["first"]})
    assert engine.container("one")["NetworkSettings"]["Networks"]["blue"]["IPAddress"].startswith("10.")
    with expect_engine_error(
        403, "connecting one to network blue: endpoint with name one already exists in network blue"
    ):
        engine.connect("blue", "one", {})
    assert is_attached(engine, "one", "blue")
    with expect_engine_error(404, "connecting one to network green: network green not found"):
        engine.connect("green", "one", {})
    engine.disconnect("blue", "one")
    assert not is_attached(engine, "one", "blue")
    with expect_engine_error(500, "disconnecting one from network blue: container ") as caught:
        engine.disconnect("blue", "one")
    assert NOT_CONNECTED in caught.value.message
    engine.remove_network("blue")


def test_second_connect_to_swarm_network_is_refused(place, swarm, engine):
    engine.init_swarm(swarm[1], port=4789)
    engine.create_network(BLUE_NETWORK | {"Driver": "overlay", "Attachable": True})
    engine.create_container("one", make_container_spec(place, NetworkMode="blue"))
    engine.start_container("one")
    with expect_engine_error(409, "connecting one to network blue: one is already attached to network blue"):
        engine.connect("blue", "one", {})
    assert is_attached(engine, "one", "blue")


def test_stopped_container_can_detach_from_and_attach_to_nonexistent_networks(place, engine):
    """Migration to a swarm relies on this: a worker knows a network only while a container is on it."""
    engine.create_network(BLUE_NETWORK)
    engine.create_container("one", make_container_spec(place, NetworkMode="blue"))
    engine.start_container("one")
    for _ in range(2):  # what is stopped already is no error
        engine.stop_container("one")
        assert not engine.container("one")["State"]["Running"]
    engine.remove_network("blue")
    engine.disconnect("blue", "one")
    assert "blue" not in engine.container("one")["NetworkSettings"]["Networks"]
    for _ in range(2):
        engine.connect("green", "one", {"Aliases": ["first"]})
    assert "green" in engine.container("one")["NetworkSettings"]["Networks"]
    with expect_engine_error(404, "stopping container two: No such container: two"):
        engine.stop_container("two")


def test_predefined_network_cannot_be_removed(engine):
    with expect_engine_error(
        403, "removing network bridge: bridge is a pre-defined network and cannot be removed"
    ):
        engine.remove_network("bridge")


def test_container_on_missing_network_fails_to_start(place, engine):
    engine.create_container("one", make_container_spec(place, NetworkMode="blue"))
    with expect_engine_error(404, "starting container one: network blue not found"):
        engine.start_container("one")


def test_named_volume_outlives_container_and_is_then_removable(place, engine):
    engine.create_container("one", make_container_spec(place, Binds=["data:/data"]))
    assert "data" in {v["Name"] for v in engine.volumes()}
    with expect_engine_error(409, "removing volume data: remove data: volume is in use"):
        engine.remove_volume("data")
    engine.remove_container("one")
    assert "data" in {v["Name"] for v in engine.volumes()}
    engine.remove_volume("data")
    assert "data" not in {v["Name"] for v in engine.volumes()}


def test_image_in_use_cannot_be_removed(place, engine):
    engine.create_container("one", make_container_spec(place))
    with expect_engine_error(
        409, f"removing image {place.image}: conflict: unable to remove repository reference"
    ):
        engine.remove_image(place.image)
    assert place.image in list_image_tags(engine)


def test_engine_reconnects_after_hang_up(engine):
    before = engine.info()["Name"]
    engine.hang_up()
    engine.hang_up()
    assert engine.info()["Name"] == before


NO_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node'
)
ALREADY_IN_SWARM_ERROR = "This node is already part of a swarm. "


@pytest.fixture
def swarm(place):
    """Yield an engine that is in no swarm, and its address. Leave any swarm afterwards."""
    yield place.engine, place.writer.reached_at
    place.engine.leave_swarm()
    with contextlib.suppress(EngineError):
        place.engine.remove_network("docker_gwbridge")


def test_manager_calls_fail_outside_swarm(swarm):
    engine, _ = swarm
    assert parse_membership(engine.info()) == SwarmMembership()
    with expect_engine_error(503, f"listing the swarm's nodes: {NO_SWARM}"):
        engine.nodes()
    with expect_engine_error(503, f"reading the join token: {NO_SWARM}"):
        engine.join_token(manager=True)
    with expect_engine_error(503, f"changing the node abc: {NO_SWARM}"):
        engine.change_node("abc", 1, {})
    with expect_engine_error(503, f"removing the node abc: {NO_SWARM}"):
        engine.remove_node("abc")
    with expect_engine_error(503, f"listing services: {NO_SWARM}"):
        engine.services()
    with expect_engine_error(503, f"listing secrets: {NO_SWARM}"):
        engine.secrets()
    with expect_engine_error(503, f"listing configs: {NO_SWARM}"):
        engine.configs()
    with expect_engine_error(503, f"listing containers on the swarm's networks: {NO_SWARM}"):
        engine.joined()
    with expect_engine_error(503, f"inspecting the swarm: {NO_SWARM}"):
        engine.cluster()
    with expect_engine_error(503, f"changing the swarm: {NO_SWARM}"):
        engine.change_cluster(1, {"Name": "default"})
    with expect_engine_error(500, f"creating network blue: {NO_SWARM}"):
        engine.create_network(BLUE_NETWORK | {"Driver": "overlay", "Attachable": True})


def test_init_swarm_creates_leader_that_manages_networks_and_services(swarm):
    engine, address = swarm
    engine.init_swarm(address, port=4790, pool="10.60.0.0/16")
    member = parse_membership(engine.info())
    assert (member.state, member.manager, member.address, member.port) == ("active", True, address, 4790)
    assert member.remotes == (f"{address}:2377",)
    assert member.cluster
    found = gather_nodes(engine)
    node = found.nodes[member.node]
    assert list(found.nodes) == [member.node]
    assert (node.role, node.availability, node.ready, node.address) == ("manager", "active", True, address)
    assert node.leader
    assert found.leader == node.name
    with expect_engine_error(503, f"creating a swarm: {ALREADY_IN_SWARM_ERROR}"):
        engine.init_swarm(address, port=4789)
    with expect_engine_error(503, f"joining the swarm: {ALREADY_IN_SWARM_ERROR}"):
        engine.join_swarm(address, [f"{address}:2377"], engine.join_token(manager=False))
    engine.create_network(BLUE_NETWORK | {"Driver": "overlay", "Attachable": True})
    network = engine.network("blue")
    assert (network["Scope"], network["Attachable"]) == ("swarm", True)
    assert (engine.secrets(), engine.configs(), engine.joined()) == ([], [], [])
    wanted = service_spec("web", "nobody/has:it", network["Id"], "a run", mode="dnsrr")
    id_ = engine.create_service(wanted)
    assert [
        (service["ID"], service["Spec"]["Name"], service["Spec"]["Labels"]) for service in engine.services()
    ] == [(id_, "web", {PROBE_LABEL: "a run"})]
    assert engine.service(id_)["Spec"]["EndpointSpec"]["Mode"] == "dnsrr"
    wait_for(lambda: {task.get("NodeID") for task in engine.tasks(id_)} == {member.node}, 30, "its task")
    taken = "rpc error: code = AlreadyExists desc = name conflicts with an existing object"
    with expect_engine_error(409, f"creating service web: {taken}"):
        engine.create_service(wanted)
    for _ in range(2):
        engine.remove_service(id_)
    assert engine.services() == []
    with expect_engine_error(404, f"inspecting service {id_}: service {id_} not found"):
        engine.service(id_)
    for _ in range(2):  # what is left already is no error
        engine.leave_swarm()
        assert parse_membership(engine.info()) == SwarmMembership()
    assert "blue" not in {n["Name"] for n in engine.networks()}


def test_forcing_new_cluster_on_engine_outside_any_swarm_creates_a_swarm(swarm):
    engine, address = swarm
    engine.take_over_swarm(address)
    assert [node.leader for node in gather_nodes(engine).nodes.values()] == [True]


def test_invalid_join_token_is_refused_and_not_echoed(swarm):
    engine, address = swarm
    with expect_engine_error(500, "joining the swarm: invalid join token") as caught:
        engine.join_swarm(address, [f"{address}:2377"], Secret("nonsense"))
    assert "nonsense" not in str(caught.value)
    assert parse_membership(engine.info()) == SwarmMembership()


def wait_for_stable_swarm(engine):
    """Return the swarm once it has a leader and all nodes use its CA. A starting manager gives errors."""
    seen = []

    def ready():
        try:
            seen[:] = [gather_nodes(engine)]
        except EngineError as e:
            if e.status not in (500, 503):
                raise
            return False
        cluster, node_cas = seen[0].cluster, {node.authority for node in seen[0].nodes.values()}
        return seen[0].leader and not cluster.rotating and node_cas == {cluster.authority}

    wait_for(ready, 60, "a leader, and one CA on all nodes")
    return seen[0]


def change_cluster(engine, changes, **secrets):
    """Update the swarm's spec, and retry on a version conflict.

    The manager itself changes the swarm now and then, which outdates the version that was just read.
    """

    def changed():
        now = gather_nodes(engine).cluster
        try:
            engine.change_cluster(now.version, now.spec | changes, **secrets)
        except EngineError as e:
            if "out of sequence" not in e.message:
                raise
            return False
        return True

    wait_for(changed, 30, "the change of the swarm")


def test_manager_rotates_join_tokens_ca_and_unlock_key(swarm):
    engine, address = swarm
    engine.init_swarm(address, port=4789)
    assert "SWMTKN" not in f"{engine.cluster()}"
    seen = wait_for_stable_swarm(engine)
    assert seen.cluster.authority
    old = [engine.join_token(manager=which) for which in (True, False)]
    change_cluster(engine, {}, join_tokens=True)
    assert not {*old} & {engine.join_token(manager=which) for which in (True, False)}
    with expect_engine_error(
        500, "changing the swarm: rpc error: code = Unknown desc = update out of sequence"
    ):
        engine.change_cluster(seen.cluster.version, seen.cluster.spec)
    change_cluster(engine, {"CAConfig": seen.cluster.spec["CAConfig"] | {"ForceRotate": 1}})
    assert wait_for_stable_swarm(engine).cluster.authority != seen.cluster.authority

    def networks():
        """Without docker_gwbridge, which the engine creates in its own time."""
        return {n["Id"] for n in engine.networks() if n["Name"] != "docker_gwbridge"}

    # Before autolock: after its end, the manager's key stays encrypted for a moment, and a restart needs it.
    before = networks()
    engine.take_over_swarm(address)
    now = wait_for_stable_swarm(engine)
    assert list(now.nodes) == list(seen.nodes)
    assert networks() == before

    assert not now.cluster.autolock
    change_cluster(engine, {"EncryptionConfig": {"AutoLockManagers": True}})
    assert gather_nodes(engine).cluster.autolock
    key = engine.unlock_key()
    assert key.reveal().startswith("SWMKEY-1-")
    change_cluster(engine, {}, unlock_key=True)
    assert engine.unlock_key() not in (key, Secret(""))
    with expect_engine_error(409, "unlocking the swarm: swarm is not locked"):
        engine.unlock_swarm(key)
    change_cluster(engine, {"EncryptionConfig": {"AutoLockManagers": False}})
    assert not gather_nodes(engine).cluster.autolock


def test_swarm_manager_issues_join_tokens_and_rejects_invalid_node_changes(swarm):
    """These cases share a test because an engine takes seconds to leave a swarm."""
    engine, address = swarm
    engine.init_swarm(address, port=4789)
    manager, worker = (engine.join_token(manager=which) for which in (True, False))
    assert manager.reveal() != worker.reveal()
    for token in (manager, worker):
        assert token.reveal().startswith("SWMTKN-1-")
        assert "SWMTKN" not in f"{token} {token!r} {[token]}"
    (node,) = gather_nodes(engine).nodes.values()
    engine.change_node(node.id, node.version, {**node.spec, "Availability": "drain"})
    (now,) = gather_nodes(engine).nodes.values()
    assert (now.availability, now.role) == ("drain", "manager")
    assert now.version > node.version
    with expect_engine_error(
        500, f"changing the node {node.id}: rpc error: code = Unknown desc = update out of sequence"
    ):
        engine.change_node(node.id, node.version, {**node.spec, "Availability": "active"})
    last = "rpc error: code = FailedPrecondition desc = attempting to demote the last manager of the swarm"
    with expect_engine_error(400, f"changing the node {node.id}: {last}"):
        engine.change_node(node.id, now.version, {**now.spec, "Role": "worker"})
    with expect_engine_error(404, "changing the node abc: node abc not found"):
        engine.change_node("abc", 1, node.spec)
    engine.remove_node("abc")
    message = (
        f"rpc error: code = FailedPrecondition desc = node {node.id} is a cluster manager and is a member of"
    )
    with expect_engine_error(400, f"removing the node {node.id}: {message}"):
        engine.remove_node(node.id)


def test_containers_that_are_read_ahead_keep_their_answers_beside_a_missing_one(place, engine):
    ids = {name: engine.create_container(name, make_container_spec(place)) for name in ("one", "two")}
    with engine.read_ahead(containers=["one", "gone", "two"]):
        assert engine.container("one")["Id"] == ids["one"]
        with expect_engine_error(404, "inspecting container gone"):
            engine.container("gone")
        assert engine.container("two")["Id"] == ids["two"]
