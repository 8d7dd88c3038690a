"""Tests what a migration to a swarm preserves, from an engine's answers and the host's migration record."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from overweave.core.command import CommandResult
from overweave.core.errors import EngineError, Refused
from overweave.remote.facts.base.absent import Absent
from overweave.remote.facts.docker.engine import Container, Engine, parse_network
from overweave.remote.facts.swarm.migration import (
    ConnectedContainer,
    IpamPool,
    MigrationFacts,
    MigrationRecord,
    NetworkConnection,
    StoreOverlay,
    gather_migration,
)

OVERLAY = {
    "Id": "n1",
    "Name": "shop",
    "Driver": "overlay",
    "Scope": "global",
    "EnableIPv6": False,
    "Internal": True,
    "IPAM": {
        "Driver": "default",
        "Config": [
            {
                "Subnet": "10.77.0.0/24",
                "Gateway": "10.77.0.1/24",
                "IPRange": "10.77.0.128/25",
                "AuxiliaryAddresses": {"r": "10.77.0.9"},
            }
        ],
    },
    "Options": {"com.docker.network.driver.mtu": "1400"},
    "Labels": {"note": "two\nlines"},
}
CONTAINER = {
    "Id": "abcdef123456789",
    "Name": "/web",
    "State": {"Running": True},
    "HostConfig": {"NetworkMode": "shop", "AutoRemove": True},
    "NetworkSettings": {
        "Networks": {
            "bridge": {"NetworkID": "b"},
            "shop": {
                "NetworkID": "n1",
                "Aliases": ["db", "abcdef123456"],
                "IPAMConfig": {"IPv4Address": "10.77.0.50"},
                "Links": None,
            },
        }
    },
}
SHOP = StoreOverlay(
    "n1",
    "shop",
    "overlay",
    (IpamPool("10.77.0.0/24", "10.77.0.1", "10.77.0.128/25", ("10.77.0.9",)),),
    {"com.docker.network.driver.mtu": "1400"},
    {"note": "two\nlines"},
    internal=True,
)
SHOP_CONNECTION = NetworkConnection("n1", {"Aliases": ["db"], "IPAMConfig": {"IPv4Address": "10.77.0.50"}})
WEB = ConnectedContainer("web", True, "shop", True, {"shop": SHOP_CONNECTION})
MIGRATION_RECORD = MigrationRecord(
    {"shop": SHOP}, {"web": WEB}, "[Service]\nExecStart=\n", ("host1", "host2")
)


def gather_from_fake_host(note="", container=CONTAINER, network=OVERLAY, running=True):
    engine = SimpleNamespace(network=lambda name: network, container=lambda name: container)
    reader = SimpleNamespace(engine=engine, ask=lambda query: (CommandResult(query, 0, note, ""),))
    containers = (Container("web", "x", True, {}), Container("ours", "x", True, {"io.overweave.spec": "1"}))
    none = frozenset()
    networks = (parse_network(OVERLAY),)
    engine_facts = Engine(running, "20.10.5", True, "", containers if running else (), none, none, networks)
    return gather_migration(reader, SimpleNamespace(name="host1", engine=engine_facts))


def test_migration_gathers_settings_of_overlays_and_attached_containers():
    assert gather_from_fake_host() == MigrationFacts(None, (SHOP,), {"web": WEB})
    assert (SHOP_CONNECTION.static_address, NetworkConnection("n1").static_address) == ("10.77.0.50", "")


def test_migration_state_file_round_trips_with_multiline_values():
    assert gather_from_fake_host(MIGRATION_RECORD.text()).note == MIGRATION_RECORD
    assert gather_from_fake_host(MIGRATION_RECORD.text(), running=False) == MigrationFacts(MIGRATION_RECORD)
    none = SimpleNamespace(name="h", engine=Absent("no dockerd"))
    assert (
        gather_migration(SimpleNamespace(ask=lambda query: (CommandResult(query, 0, "", ""),)), none)
        == MigrationFacts()
    )


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "7",
        "{}",
        '{"networks": [7]}',
        MIGRATION_RECORD.text().replace('"drop_in": "', '"drop_in": 7, "x": "'),
    ],
)
def test_corrupt_migration_state_file_raises_error_asking_to_restore_it(text):
    with pytest.raises(Refused) as caught:
        gather_from_fake_host(text)
    first, hint = str(caught.value).split("\n")
    assert first.startswith("host1: its note of the move, /var/lib/overweave/move.json, can't be read: ")
    assert hint == "  -> it has the networks, aliases and flags of before: put a copy of it back"


@pytest.mark.parametrize("odd", [7, {}, {"Id": 7}, OVERLAY | {"Labels": {"a": 7}}, OVERLAY | {"IPAM": "x"}])
def test_malformed_network_response_raises_engine_error(odd):
    with pytest.raises(EngineError, match=r"^the engine's answer about its overlays can't be read: "):
        gather_from_fake_host(network=odd)


def test_migration_state_file_is_valid_json():
    assert json.loads(MIGRATION_RECORD.text())["managers"] == ["host1", "host2"]
