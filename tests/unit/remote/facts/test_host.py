"""Tests that a host gives all its facts in one round trip, and that errors name the host."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.unit.remote.facts.docker.test_docker_unit import DOCKER_CE, SYSTEMCTL_SHOW
from tests.unit.remote.facts.docker.test_engine import CAPTURED, CannedEngine

from overweave.core.errors import CommandFailed, ConnectionProblem, OverweaveError
from overweave.core.model import Access, Host
from overweave.remote.facts.docker.dockerd import SUPPORTED_STORES_QUERY
from overweave.remote.facts.host import gather_host
from overweave.remote.facts.system.before import Before

from .answers import answer_queries

FOLDER = Path(__file__).parent / "captured"
QUERY_OUTPUTS = {
    'echo "$overweave_unit"': SYSTEMCTL_SHOW,
    "systemctl cat": DOCKER_CE,
    "uname -n": "box\nabc\n",
    "ip -json -4 address": (FOLDER / "address.json").read_text(),
    "ip -json -4 route": (FOLDER / "route.json").read_text(),
    "dockerd --version": "",
    "--cluster-store=consul": "consul etcd\n",
    "sh /etc/docker/daemon.json": '{"debug": true}',
    "/var/lib/overweave/before.json": Before(frozenset({"bridge"}), frozenset(), True).text(),
    "test -d": (0, ""),
}


class CannedReader:
    """A host reader that returns the given query outputs and counts round trips."""

    def __init__(self, told, engine=CAPTURED):
        self.host = Host("web1", Access("10.96.0.11"))
        self.reached_at = "10.96.0.11"
        self.engine = CannedEngine(engine)
        self.round_trips = 0
        self._told = told

    def ask(self, *queries):
        self.round_trips += 1
        if isinstance(self._told, Exception):
            raise self._told
        return tuple(
            answer_queries(
                queries, {"libkv/store": "etcd\n"} if queries == (SUPPORTED_STORES_QUERY,) else self._told
            )
        )


def test_host_is_queried_again_if_engine_started_during_gather():
    reader = CannedReader(
        QUERY_OUTPUTS
        | {'echo "$overweave_unit"': SYSTEMCTL_SHOW.replace("ActiveState=active", "ActiveState=inactive")}
    )
    assert gather_host(reader).engine.running
    assert reader.round_trips == 2


def test_host_facts_are_gathered_in_single_round_trip():
    reader = CannedReader(QUERY_OUTPUTS)
    facts = gather_host(reader)
    assert reader.round_trips == 1
    assert (facts.name, facts.reached_at, facts.identity.hostname) == ("web1", "10.96.0.11", "box")
    assert (facts.unit.main_pid, facts.unit.exec_start.split()[0]) == (921, "/usr/bin/dockerd")
    assert facts.interfaces.find_by_address("10.96.0.11").name == "eth0"
    assert (facts.engine.version, facts.engine.speaks_consul) == ("20.10.5+dfsg1", True)
    assert facts.daemon_json.settings == {"debug": True}
    assert facts.before == Before(frozenset({"bridge"}), frozenset(), True)
    assert facts.drop_in_folder is True


@pytest.mark.parametrize(("version", "searched"), [("20.10.24", True), ("28.5.2", False)])
def test_dockerd_binary_is_scanned_for_consul_and_etcd_support_only_on_old_versions(version, searched):
    engine = CAPTURED | {"info": CAPTURED["info"] | {"ServerVersion": version}}
    reader = CannedReader(QUERY_OUTPUTS | {"--cluster-store=consul": ""}, engine)
    found = gather_host(reader).engine
    assert (reader.round_trips, found.speaks_consul, found.speaks_etcd) == (1 + searched, False, searched)


def test_host_without_docker_reports_both_docker_service_and_dockerd_as_missing():
    outputs = QUERY_OUTPUTS | {
        "systemctl cat": (1, ""),
        "dockerd --version": (127, ""),
        "sh /etc/docker/daemon.json": "",
        "/var/lib/overweave/before.json": "",
        "test -d": (1, ""),
    }
    facts = gather_host(CannedReader(outputs, engine=None))
    assert facts.unit.why == "systemd has no unit docker.service"
    assert facts.engine.why == "Docker is not installed: there is no dockerd"
    assert (facts.before, facts.drop_in_folder, facts.daemon_json.settings) == (None, False, {})


@pytest.mark.parametrize(
    ("piece", "answer", "reason"),
    [
        ("ip -json -4 address", "{", "JSONDecodeError: Expecting property name enclosed in double quotes: "
         "line 1 column 2 (char 1)"),
        ("ip -json -4 address", '[{"ifname": "x"}]', "KeyError: 'mtu'"),
        ('echo "$overweave_unit"', SYSTEMCTL_SHOW.replace("921", "x"),
         "ValueError: invalid literal for int() with base 10: 'x'"),
        ("ip -json -4 route", "[" * 100_000, "ValueError: JSON without an end to its depth"),
    ],
    ids=["no JSON", "no MTU", "no number", "no end to its depth"],
)  # fmt: skip
def test_malformed_output_raises_error_naming_host(piece, answer, reason):
    with pytest.raises(OverweaveError) as caught:
        gather_host(CannedReader(QUERY_OUTPUTS | {piece: answer}))
    assert str(caught.value) == (
        f"web1: the host's answer can't be read: {reason}\n"
        "  -> please report this with the output of `ip -json address` and `docker info`"
    )


def test_failed_command_error_names_host():
    with pytest.raises(
        CommandFailed, match=r"^web1: `ip -json -4 route show` ended with exit code 1 and no output"
    ):
        gather_host(CannedReader(QUERY_OUTPUTS | {"ip -json -4 route": (1, "")}))


def test_connection_failure_is_not_mistaken_for_absent_docker():
    with pytest.raises(ConnectionProblem):
        gather_host(CannedReader(ConnectionProblem("gone", host="web1")))
