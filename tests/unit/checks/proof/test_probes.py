"""Temporary probe containers, which are always removed after a proof, and existing containers as
endpoints."""

from __future__ import annotations

import contextlib

import pytest
from tests.contract.fakes import FakeEngine, write_saved_image

from overweave.agent.model.labels import PROBE_LABEL
from overweave.checks.proof.agents import ProbeEndpoint
from overweave.checks.proof.probes import (
    PROBE_LIFETIME_SECONDS,
    build_probe_spec,
    find_endpoint,
    run_probe_containers,
)
from overweave.core.errors import EngineError, Interrupted, OverweaveError
from overweave.core.model import ImageArchive
from overweave.core.parallel import CancelFlag

IMAGE = "busybox:1.36"
NETWORK = {"Name": "blue", "Driver": "overlay", "IPAM": {"Config": []}, "Options": {}}


class CancellableEngine(FakeEngine):
    """An engine whose calls end when the run is cancelled, as calls over ssh do."""

    cancel = CancelFlag()

    def end_container(self, name):
        self.cancel.check()
        super().end_container(name)


class Host:
    def __init__(self, engine):
        self.engine = engine


@pytest.fixture
def hosts(tmp_path):
    made = {}
    for number, name in enumerate(("a", "b", "2001:db8::1")):
        engine = CancellableEngine(name, subnet=f"10.211.{number}")
        engine.load_image(
            IMAGE, ImageArchive(write_saved_image(tmp_path / f"{number}.tar", IMAGE)), lambda *_: None
        )
        engine.create_network(NETWORK)
        made[name] = Host(engine)
    return made


@contextlib.contextmanager
def start_probes(hosts, cancel=None):
    modes = dict.fromkeys(hosts, "blue")
    with run_probe_containers(
        hosts, modes, images=dict.fromkeys(hosts, IMAGE), port=20070, cancel=cancel or CancelFlag()
    ) as names:
        yield {host: find_endpoint(hosts[host].engine, host, name, "blue") for host, name in names.items()}


def interrupt(cancel):
    cancel.set()
    cancel.check()


def list_container_names(hosts):
    return [c["Names"][0] for h in hosts.values() for c in h.engine.containers()]


def test_probe_containers_run_on_every_host_until_context_exits(hosts):
    with start_probes(hosts) as endpoints:
        assert list(endpoints) == list(hosts)
        assert [s.address for s in endpoints.values()] == ["10.211.0.2", "10.211.1.2", "10.211.2.2"]
        assert all(s.pid > 0 for s in endpoints.values())
        assert sorted(list_container_names(hosts)) == sorted(f"/{s.name}" for s in endpoints.values())
        assert not any(":" in s.name for s in endpoints.values()), "IPv6 has colons, names in DNS have none"
        names = {s.name for s in endpoints.values()}
    assert list_container_names(hosts) == []
    with start_probes(hosts) as again:
        assert names.isdisjoint(s.name for s in again.values())


def test_failed_probe_start_raises_and_removes_started_probes(hosts):
    hosts["b"].engine.remove_network("blue")
    with (
        pytest.raises(
            EngineError, match=r"^b: starting container overweave-probe-[0-9a-f]{8}-b: network blue "
        ),
        start_probes(hosts),
    ):
        raise AssertionError("it did start")
    assert list_container_names(hosts) == []


NETWORK_LOST = "network tg4zhokzr29bjujfj6i898z4y not found"


def fail_next_starts(engine, times, reason=NETWORK_LOST):
    """Let the engine's next starts fail as after its restart. Return a list of the names that it is given."""
    names, start = [], engine.start_container

    def start_or_fail(name):
        names.append(name)
        if len(names) <= times:
            raise EngineError(f"starting: {reason}", host="b")
        start(name)

    engine.start_container = start_or_fail
    return names


@pytest.mark.parametrize("reason", [NETWORK_LOST, "attaching to network failed: context deadline exceeded"])
def test_probe_is_replaced_if_the_swarms_network_was_not_ready(hosts, reason):
    names = fail_next_starts(hosts["b"].engine, 2, reason)
    with start_probes(hosts):
        assert len(set(names)) == 3
        assert [c["Names"] for c in hosts["b"].engine.containers()] == [[f"/{names[-1]}"]]
    assert list_container_names(hosts) == []


def test_probe_start_fails_if_engine_keeps_losing_the_network(hosts):
    names = fail_next_starts(hosts["b"].engine, 1000)
    with pytest.raises(EngineError, match="not found"), start_probes(hosts):
        raise AssertionError("it did start")
    assert (len(names), list_container_names(hosts)) == (3, [])


def test_probes_are_removed_after_exception_or_ctrl_c(hosts):
    with pytest.raises(ZeroDivisionError), start_probes(hosts):
        raise ZeroDivisionError
    assert list_container_names(hosts) == []
    cancel = CancelFlag()
    for host in hosts.values():
        host.engine.cancel = cancel
    with pytest.raises(Interrupted), start_probes(hosts, cancel):
        interrupt(cancel)
    assert list_container_names(hosts) == []
    with pytest.raises(Interrupted):
        cancel.check()


def test_probe_container_sharing_another_containers_network_gets_no_ip_of_its_own(hosts):
    with start_probes(hosts) as endpoints:
        before, beside = (
            list_container_names(hosts),
            {host: f"container:{s.name}" for host, s in endpoints.items()},
        )
        with run_probe_containers(
            hosts, beside, images=dict.fromkeys(hosts, IMAGE), port=20071, cancel=CancelFlag()
        ):
            (new,) = set(list_container_names({"a": hosts["a"]})) - set(before)
            found = hosts["a"].engine.container(new[1:])
            assert found["State"]["Running"]
            assert found["NetworkSettings"]["Networks"] == {}
        assert list_container_names(hosts) == before
    gone = run_probe_containers(
        hosts, beside, images=dict.fromkeys(hosts, IMAGE), port=20071, cancel=CancelFlag()
    )
    with pytest.raises(OverweaveError, match=r"a: starting container overweave-probe-[0-9a-f]{8}-a: No such"):
        gone.__enter__()
    assert list_container_names(hosts) == [], "what was made and could not be started is removed, too"


def test_probe_spec_has_auto_remove_and_limited_lifetime():
    made = build_probe_spec(IMAGE, "blue", "0123abcd", 20070)
    assert made["HostConfig"]["AutoRemove"]
    assert made["HostConfig"]["NetworkMode"] == "blue"
    assert made["Labels"] == {PROBE_LABEL: "0123abcd"}
    assert made["Entrypoint"] + made["Cmd"] == [
        "sh",
        "-c",
        f"nc -ll -p 20070 -e cat & exec sleep {PROBE_LIFETIME_SECONDS}",
    ]
    plain = build_probe_spec(IMAGE, "blue", "0123abcd", 0)
    assert plain["Entrypoint"] + plain["Cmd"] == ["sleep", str(PROBE_LIFETIME_SECONDS)]


class CannedEngine:
    """A fake engine that gives the same inspect response for any container."""

    def __init__(self, found):
        self.container = lambda name: found


def make_inspect_response(address="10.211.0.2", pid=1234, network="blue"):
    networks = {network: {"IPAddress": address, "MacAddress": "02:42:0a:d3:00:02"}}
    return {"State": {"Pid": pid}, "NetworkSettings": {"Networks": networks}}


def test_find_endpoint_returns_address_pid_and_mac_of_container():
    assert find_endpoint(CannedEngine(make_inspect_response()), "a", "anchor_1.x-y", "blue") == ProbeEndpoint(
        "a", "anchor_1.x-y", "10.211.0.2", 1234, "02:42:0a:d3:00:02"
    )


@pytest.mark.parametrize(
    "found",
    [
        make_inspect_response(pid=0),
        make_inspect_response(pid=-1),
        make_inspect_response(pid="1234"),
        make_inspect_response(pid=True),
        make_inspect_response(pid=None),
        make_inspect_response(address=""),
        make_inspect_response(address=None),
        make_inspect_response(address="10.211.0.2\nend"),
        make_inspect_response(address="fd00::2"),
        make_inspect_response(address=["10.211.0.2"]),
        make_inspect_response(address=167772162),
        make_inspect_response(network="green"),
        {"State": ["Pid"], "NetworkSettings": make_inspect_response()["NetworkSettings"]},
        {"State": {"Pid": 1}, "NetworkSettings": "blue"},
        {"State": {"Pid": 1}, "NetworkSettings": {"Networks": ["blue"]}},
        {},
    ],
)
def test_find_endpoint_refuses_stopped_detached_or_malformed_container(found):
    with pytest.raises(OverweaveError) as caught:
        find_endpoint(CannedEngine(found), "a", "anchor", "blue")
    assert str(caught.value) == (
        "a: anchor has no address on blue, or does not run\n  -> see `docker ps -a` there, then prove again"
    )


@pytest.mark.parametrize("name", ["", "a b", "x\nend", "-x", "é"])
def test_find_endpoint_refuses_invalid_container_name(name):
    with pytest.raises(OverweaveError) as caught:
        find_endpoint(CannedEngine(make_inspect_response()), "a", name, "blue")
    assert str(caught.value) == f"a: {name!r} is not a container's name\n  -> see `docker ps` there"
