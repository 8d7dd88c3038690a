"""Tests how the options of the lab's commands are parsed."""

from __future__ import annotations

import pytest

from overweave.cli.commands.lab import _parse_protocol_and_port
from overweave.core.errors import UsageError


@pytest.mark.parametrize("port", ["²", "", "0", "65536", pytest.param("9" * 5000, id="huge")])
def test_packet_drop_fault_option_refuses_invalid_port(port):
    with pytest.raises(UsageError, match="is not a port"):
        _parse_protocol_and_port(f"udp/{port}")


def test_packet_drop_fault_option_accepts_port_65535():
    assert _parse_protocol_and_port("tcp/65535") == ("tcp", 65535)
