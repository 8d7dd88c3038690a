"""Channels that are closed while the host still sends."""

from __future__ import annotations

import paramiko
import pytest

from overweave.remote.ssh.channel import OrderedChannel


@pytest.mark.parametrize("name", ["in_buffer", "in_stderr_buffer"])
def test_late_output_is_not_written_to_a_closed_descriptor(name):
    channel = OrderedChannel.from_channel(paramiko.Channel(1))
    channel.fileno()
    pipe, buffer = channel._pipe, getattr(channel, name)
    channel.close()
    # As another thread may see it: paramiko closes the descriptors first, and then notes that.
    pipe._closed = False
    buffer.feed(b"late")
    assert buffer.read(10) == b"late"
