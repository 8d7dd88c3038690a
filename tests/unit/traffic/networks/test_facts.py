"""Fact gathering for `overweave networks`, with captured, failed and malformed answers."""

from __future__ import annotations

import json
import os
import subprocess

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.unit.traffic.networks.engine_answers import CAPTURED, CapturedHost, gather_captured_networks

from overweave.core.render import read_bundled_script
from overweave.remote.facts.docker import networks
from overweave.remote.facts.docker.networks import NetworkEndpoint, parse_inodes, parse_name_servers
from overweave.remote.facts.net.namespaces import HOST_NAMESPACE


def test_recorded_docker_inspect_output_parses_into_networks_and_containers():
    seen = gather_captured_networks()
    assert seen.problems == ()
    assert [n.fact.name for n in seen.networks] == [
        "bridge",
        "docker_gwbridge",
        "host",
        "none",
        "overweave",
        "shop",
    ]
    gateway = seen.networks[1]
    assert [(p.name, p.address, p.mac) for p in gateway.plugs] == [
        ("gateway_46af1713ddd3", "172.18.0.3/16", "02:42:ac:12:00:03"),
        ("gateway_eb8893211aed", "172.18.0.2/16", "02:42:ac:12:00:02"),
    ]
    by_name = {c.name: c for c in seen.containers}
    assert list(by_name) == sorted(by_name)
    web, sidecar, old = by_name["web"], by_name["sidecar"], by_name["old"]
    assert {p.holder for p in gateway.plugs} == {web.id, by_name["overweave-anchor-overweave-host1"].id}
    assert (web.key, web.pid, web.shares) == ("46af1713ddd3", 1465, "")
    assert (sidecar.key, sidecar.pid, sidecar.shares) == (web.key, 1552, "web")
    assert seen.inodes[web.pid] == seen.inodes[sidecar.pid] == seen.namespaces[web.key].inode
    assert seen.inodes[by_name["bare"].pid] == seen.host_namespace.inode
    assert (old.running, old.pid, old.key, [e.id for e in old.endpoints]) == (False, 0, "", [""])
    assert seen.name_servers[web.resolv] == ("127.0.0.11",)
    assert seen.name_servers[by_name["lone"].resolv] == ("8.8.8.8", "8.8.4.4")
    assert by_name["bare"].resolv not in seen.name_servers


def test_remote_endpoints_have_no_owning_container():
    (overlay,) = (n for n in gather_captured_networks().networks if n.fact.name == "overweave")
    held = {p.name: bool(p.holder) for p in overlay.plugs}
    assert held == {
        "overweave-anchor-overweave-host1": True,
        "overweave-anchor-overweave-host2": False,
        "overweave-anchor-overweave-host3": False,
        "web": True,
    }
    assert overlay.fact.options == {}, "the VNI is the kernel's to tell"


def test_reading_host_networks_takes_one_round_trip_with_or_without_interface_details():
    session = CapturedHost()
    assert set(networks.gather_networks(session, devices=False).namespaces) == {"1-9df9a7e162"}
    assert session.trips == 1
    assert {HOST_NAMESPACE, "46af1713ddd3", "1-9df9a7e162"} < set(
        networks.gather_networks(session, devices=True).namespaces
    )
    assert session.trips == 2


ENGINE_STOPPED_MESSAGE = "its engine does not run: `systemctl status docker` there says why"
LIST_TIMEOUT_MESSAGE = (
    "did not list its networks within 10 s: is its store away? `overweave store-status` shows it"
)


@pytest.mark.parametrize(
    ("answers", "problems"),
    [
        ({"networks": (3, "", ""), "containers": (3, "", "")}, (ENGINE_STOPPED_MESSAGE,)),
        ({"networks": (124, "", "")}, (f"its engine {LIST_TIMEOUT_MESSAGE}",)),
        (
            {"networks": (1, "", "Cannot connect to the Docker daemon\nat unix:///\x1b[31m")},
            ("its engine does not list its networks: Cannot connect to the Docker daemon at unix:/// [31m",),
        ),
        ({"networks": (127, "", "")}, ("its engine does not list its networks: exit code 127",)),
        (
            {"containers": "{}\nMARK\nMARK\n"},
            ("the engine's answer about its containers can't be read: KeyError: 'Id'",),
        ),
        (
            {"networks": "{\n"},
            (
                "the engine's answer about its networks can't be read: JSONDecodeError: Expecting property "
                "name enclosed in double quotes: line 1 column 2 (char 1)",
            ),
        ),
        (
            {"links": (127, "", "sh: 1: ip: not found\n")},
            ("its network namespaces could not be inspected: sh: 1: ip: not found",),
        ),
        (
            {"links": ""},
            ("its network namespaces could not be inspected: the host's own is not in the answer",),
        ),
    ],
)
def test_failed_query_is_recorded_as_problem_with_reason(answers, problems):
    seen = gather_captured_networks(**answers)
    assert seen.problems == problems
    assert (seen.networks is None) == ("networks" in answers)
    assert (seen.containers is None) == ("containers" in answers)


def test_container_sharing_network_of_removed_container_has_no_namespace_or_endpoints():
    lines = CAPTURED["host1"]["containers"].partition("MARK")[0].splitlines()
    alone = next(line for line in lines if '"/sidecar"' in line)
    seen = gather_captured_networks(containers=f"{alone}\nMARK\nMARK\n")
    (sidecar,) = seen.containers
    assert (sidecar.shares, sidecar.endpoints, sidecar.key) == ("", (), "")
    assert sidecar.mode.startswith("container:66fd4ca3b957")


def test_malformed_inode_and_nameserver_lines_are_skipped():
    assert parse_inodes("4026532315 /proc/1060/ns/net\nx /proc/1/ns/net\n7 /proc/../x\n") == {
        1060: 4026532315
    }
    assert parse_name_servers("/a b/resolv.conf:nameserver  10.0.0.1 \nnameserver 1\n/x:nameserver\n") == {
        "/a b/resolv.conf": ("10.0.0.1",)
    }


anything = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: (
        st.lists(inner)
        | st.dictionaries(
            st.sampled_from(["Id", "Name", "Containers", "IPAM", "NetworkSettings", "HostConfig", "Networks"])
            | st.text(),
            inner,
        )
    ),
)


@settings(max_examples=25)
@given(st.lists(anything, max_size=3), st.lists(anything, max_size=3), st.text(), st.text())
def test_reading_host_networks_never_raises_on_arbitrary_command_output(
    networks_told, containers_told, inodes, servers
):
    parts = ["\n".join(map(json.dumps, containers_told)), inodes, servers]
    gather_captured_networks(
        networks="\n".join(map(json.dumps, networks_told)),
        containers="MARK\n".join(parts),
        overlays=servers,
        links=inodes,
    )


def test_control_characters_in_endpoint_name_become_spaces():
    raw = {"Id": "1", "Name": "n", "Containers": {"ep-1": {"Name": "a\x1b[2J\nb", "EndpointID": None}}}
    (seen,) = networks.parse_networks(json.dumps(raw))
    assert seen.plugs == (NetworkEndpoint("", "a [2J b", "", "", ""),)


@pytest.fixture
def stub(tmp_path):
    """Return a function that runs one of our scripts with stub programs first on the PATH."""

    def run(name, *arguments, **programs):
        for program, text in programs.items():
            (tmp_path / program).write_text(f"#!/bin/sh\n{text}\n")
            (tmp_path / program).chmod(0o755)
        return subprocess.run(
            ["sh", "-c", read_bundled_script(f"remote/facts/docker/{name}"), "sh", *arguments],
            env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "HERE": str(tmp_path)},
            capture_output=True,
            text=True,
        )

    return run


SCRIPTS = [("inspect-networks.sh", ["10"]), ("inspect-containers.sh", ["MARK", "10"])]


@pytest.mark.parametrize(("name", "arguments"), SCRIPTS)
def test_inspect_scripts_do_not_call_stopped_engine(stub, tmp_path, name, arguments):
    """Calling a stopped engine would start it."""
    ran = stub(name, *arguments, systemctl="exit 3", docker='touch "$HERE/called"')
    assert (ran.returncode, ran.stdout) == (3, "")
    assert not (tmp_path / "called").exists()


@pytest.mark.parametrize(("name", "arguments"), SCRIPTS)
def test_inspect_scripts_do_not_take_silent_systemd_for_stopped_engine(stub, name, arguments):
    assert stub(name, *arguments, systemctl="exit 1", docker="exit 0").returncode == 1


@pytest.mark.parametrize(("name", "arguments"), SCRIPTS)
def test_inspect_scripts_time_out_on_hung_engine(stub, name, arguments):
    slow = [*arguments[:-1], "0.1"]
    assert stub(name, *slow, systemctl="exit 0", docker="exec sleep 60").returncode == 124
    half = 'case "$*" in *inspect*) exec sleep 60 ;; *) echo 1 ;; esac'
    assert stub(name, *slow, systemctl="exit 0", docker=half).returncode == 124


@pytest.mark.parametrize(("name", "arguments"), SCRIPTS)
def test_inspect_scripts_keep_other_results_when_object_vanishes(stub, name, arguments):
    docker = 'case "$*" in *inspect*) printf "0\\t/none\\t{}\\n"; exit 1 ;; *) echo 1; echo 2 ;; esac'
    ran = stub(name, *arguments, systemctl="exit 0", docker=docker)
    assert (ran.returncode, "{}" in ran.stdout) == (0, True)
    gone = 'case "$*" in *inspect*) echo "Error: no such object" >&2; exit 1 ;; *) echo 1 ;; esac'
    assert stub(name, *arguments, systemctl="exit 0", docker=gone).returncode == 1


def test_container_inspect_script_prints_section_separators_when_host_has_no_containers(stub):
    ran = stub("inspect-containers.sh", "MARK", "10", systemctl="exit 0", docker="exit 0")
    assert (ran.returncode, ran.stdout) == (0, "MARK\nMARK\n")


def test_container_resolv_conf_reading_is_bounded_and_validated(stub, tmp_path):
    paths = [tmp_path / name for name in ("good", "long", "odd", "many", "dir")]
    paths[0].write_text("search x\nnameserver 127.0.0.11\nnameserver fe80::1\n")
    paths[1].write_text("nameserver 10.0.0.1\n" + "x" * 20_000)
    paths[2].write_text("nameserver " + "1" * 5000 + "\nnameserver evil; x\n")
    paths[3].write_text("nameserver 10.0.0.1\n" * 100)
    paths[4].mkdir()
    told = "".join(f"1\\t{path}\\t{{}}\\n" for path in paths)
    docker = f'case "$*" in *inspect*) printf "{told}" ;; *) echo 1 ;; esac'
    ran = stub("inspect-containers.sh", "MARK", "10", systemctl="exit 0", docker=docker)
    found = parse_name_servers(ran.stdout.split("MARK\n")[2])
    assert found == {str(paths[0]): ("127.0.0.11", "fe80::1"), str(paths[3]): ("10.0.0.1",) * 3}
