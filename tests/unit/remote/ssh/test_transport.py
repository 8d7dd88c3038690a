"""Channels that end before the thread that opens them goes on."""

from __future__ import annotations

import socket
import threading

from paramiko.common import cMSG_CHANNEL_OPEN
from tests.unit.remote.ssh.servers import Sshd, closing_servers

from overweave.lab.waiting import wait_for
from overweave.remote.ssh.transport import OrderedTransport


class StalledOpenTransport(OrderedTransport):
    """A transport that blocks the thread opening a channel until the host has closed that channel."""

    def _send_user_message(self, message):
        super()._send_user_message(message)
        if message.asbytes().startswith(cMSG_CHANNEL_OPEN):
            wait_for(lambda: not self._channels.values(), 10, "the end of the channel")


def test_data_is_received_from_channel_closed_during_open():
    def serve():
        with listening.accept()[0] as client:
            client.sendall(b"page")

    server = Sshd()
    with (
        closing_servers(server),
        socket.create_server(("127.0.0.1", 0)) as listening,
        StalledOpenTransport(socket.create_connection(("127.0.0.1", server.port))) as transport,
    ):
        threading.Thread(target=serve, daemon=True).start()
        transport.connect(username="root", password="x")
        channel = transport.open_channel("direct-tcpip", listening.getsockname(), ("127.0.0.1", 0))
        assert (channel.recv(100), channel.recv(100)) == (b"page", b"")
