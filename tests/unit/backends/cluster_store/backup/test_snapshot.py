"""Tests how the keys in a Consul snapshot are read, and damaged ones refused."""

from __future__ import annotations

from pathlib import Path

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.contract.fakes import make_consul_snapshot

from overweave.backends.cluster_store.backup.snapshot import SnapshotContents, read_snapshot
from overweave.core.errors import UsageError

CAPTURED_SNAPSHOT = Path(__file__).parent / "captured/20261122T052555Z-index121-consul1.8.7.snap"
STATE_HEADER = msgpack.packb({"LastIndex": 9})


def pack_record(kind, value):
    return bytes([kind]) + msgpack.packb(value, use_bin_type=False)


def test_captured_consul_snapshot_yields_keys_and_nodes():
    found = read_snapshot(CAPTURED_SNAPSHOT.read_bytes(), "docker/")
    assert found.nodes == ("host1", "host2", "host3")
    assert found.keys["docker/nodes/10.96.0.11:2376"] == b"10.96.0.11:2376"
    assert len([key for key in found.keys if "/network/v1.0/endpoint/" in key and key.count("/") > 5]) == 3


def test_reader_skips_unknown_records_and_keys_outside_prefix():
    state = (
        STATE_HEADER
        + pack_record(0, {"Node": "n1", "Service": None})
        + pack_record(255, ["what", {"is": "this"}])
        + pack_record(2, {"Key": "docker/a", "Value": b"1", "Flags": 0})
        + pack_record(2, {"Key": "docker/none", "Value": None})
        + pack_record(2, {"Key": "other/a", "Value": b"2"})
        + pack_record(0, {"Node": "n1", "Check": {}})
    )
    assert read_snapshot(make_consul_snapshot(state), "docker/") == SnapshotContents(
        {"docker/a": b"1", "docker/none": b""}, ("n1",)
    )


@pytest.mark.parametrize(
    "state",
    [
        b"",
        STATE_HEADER + b"\x02",
        STATE_HEADER + pack_record(2, {"Key": "docker/a"}),
        STATE_HEADER + pack_record(2, ["no", "map"]),
        STATE_HEADER + pack_record(0, {"Node": 7}),
        STATE_HEADER + b"\x02" + b"\x91" * 5000,
        STATE_HEADER + b"\x02" + b"\xdf\xff\xff\xff\xff",
        STATE_HEADER + b"\x02" + b"\xdb\x7f\xff\xff\xff",
        STATE_HEADER + b"\x02\xc1",
    ],
)
def test_malformed_snapshot_state_is_refused(state):
    with pytest.raises(UsageError) as caught:
        read_snapshot(make_consul_snapshot(state), "docker/")
    assert str(caught.value).startswith("the content of the Consul snapshot is unreadable: ")
    assert str(caught.value).endswith(
        "\n  -> please report this, with the version of Consul that made the snapshot"
    )


@given(st.binary(max_size=200))
def test_reader_raises_only_usage_error_on_random_state(state):
    try:
        read_snapshot(make_consul_snapshot(STATE_HEADER + state), "")
    except UsageError:
        return
