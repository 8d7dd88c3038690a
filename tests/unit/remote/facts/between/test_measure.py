"""Tests hosts whose measuring program prints nonsense, or nothing."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st
from tests.unit.remote.facts.streams import ScriptedStreamHost

from overweave.core.parallel import CancelFlag
from overweave.remote.facts.between.measure import measure_host_pairs


@given(st.lists(st.binary()))
def test_host_to_host_measurement_does_not_crash_on_arbitrary_probe_program_output(chunks):
    host = ScriptedStreamHost(*chunks)
    found = measure_host_pairs(
        {"host1": host},
        {"host1": "10.0.0.1"},
        {},
        mtu=1500,
        vxlan=4789,
        clock=host.clock,
        cancel=CancelFlag(),
    )
    assert found.ends["host1"].lost == "the program on it ended early"
    assert found.paths == {}
    assert not host.said.open


def test_disconnected_host_does_not_abort_measurement_of_others():
    connected, gone = (
        ScriptedStreamHost(name="host1"),
        ScriptedStreamHost(OSError("Socket is closed"), name="host2"),
    )
    found = measure_host_pairs(
        {"host1": connected, "host2": gone},
        {"host1": "10.0.0.1", "host2": "10.0.0.2"},
        {},
        mtu=1500,
        vxlan=4789,
        clock=connected.clock,
        cancel=CancelFlag(),
    )
    assert {name: end.lost for name, end in found.ends.items()} == {
        "host1": "the program on it ended early",
        "host2": "the measurement broke off: Socket is closed",
    }
