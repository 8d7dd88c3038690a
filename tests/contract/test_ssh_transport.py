"""A connection outlives what is still being sent when a channel ends, and ends when the host falls silent."""

from __future__ import annotations

from contextlib import contextmanager

import paramiko
import pytest
from paramiko.common import cMSG_CHANNEL_DATA, cMSG_CHANNEL_EOF

from overweave.lab.waiting import wait_for
from overweave.remote.ssh.transport import OrderedTransport

pytestmark = pytest.mark.lab


@contextmanager
def open_transport(fleet, factory, **more):
    access = fleet.hosts[0].access
    with paramiko.SSHClient() as client:
        client.load_host_keys(str(access.known_hosts))
        client.connect(
            access.address,
            access.port or 22,
            access.user,
            key_filename=str(access.key),
            allow_agent=False,
            look_for_keys=False,
            transport_factory=factory,
            **more,
        )
        yield client.get_transport()


@pytest.mark.parametrize(
    ("kind", "send"),
    [
        (cMSG_CHANNEL_EOF, lambda channel: channel.shutdown_write()),
        (cMSG_CHANNEL_DATA, lambda channel: channel.sendall(b"x")),
    ],
    ids=["the end of input", "data"],
)
def test_send_on_closed_channel_keeps_connection_open(lab_hosts, kind, send):
    class Late(OrderedTransport):
        def _send_user_message(self, data):
            if data.asbytes()[:1] == kind:
                # Only now, or the channel might be closed before anything is sent.
                second.open_session().exec_command(f"kill {pid}")
                wait_for(lambda: channel.closed, 10, "the host's end of the channel")
            super()._send_user_message(data)

    with (
        open_transport(lab_hosts[1], Late) as transport,
        open_transport(lab_hosts[1], OrderedTransport) as second,
    ):
        channel = transport.open_session()
        channel.exec_command("echo $$; exec sleep 600")
        pid = int(channel.makefile().readline())
        send(channel)
        for _ in range(2):
            other = transport.open_session()
            other.exec_command("printf x")
            assert (other.recv(10), other.recv_exit_status()) == (b"x", 0)


def test_transport_records_disconnect_reason(lab_hosts):
    with open_transport(lab_hosts[1], OrderedTransport) as transport:
        odd = paramiko.Message()
        odd.add_byte(cMSG_CHANNEL_EOF)
        odd.add_int(99)
        transport._send_user_message(odd)
        wait_for(lambda: not transport.is_active(), 10, "an end of the connection")
        assert "nonexistent channel 99" in transport.last_words


class ShortTimeoutTransport(OrderedTransport):
    silence_seconds = 1.0


@pytest.mark.parametrize("behind_a_gateway", [False, True])
def test_connection_to_silent_host_times_out(lab_hosts, behind_a_gateway):
    fleet = lab_hosts[1]
    with open_transport(fleet, OrderedTransport) as other:
        sock = other.open_channel("direct-tcpip", ("127.0.0.1", 22), ("", 0)) if behind_a_gateway else None
        with open_transport(fleet, ShortTimeoutTransport, sock=sock) as transport:
            transport.watch()
            channel = transport.open_session()
            # Its machine goes on to acknowledge packets, as the gateway of a host that is gone does.
            channel.exec_command("read go; echo $PPID > /run/silent; kill -STOP $PPID")
            channel.sendall(b"\n")
            wait_for(lambda: not transport.is_active(), 20, "an end of the connection")
            assert "no answer for 1 s" in str(transport.get_exception())
            assert channel.closed
        cleanup = other.open_session()
        cleanup.exec_command("kill -KILL $(cat /run/silent) && rm /run/silent")
        assert cleanup.recv_exit_status() == 0


def test_idle_connection_to_responsive_host_stays_open(lab_hosts):
    with open_transport(lab_hosts[1], ShortTimeoutTransport) as transport:
        transport.watch()
        channel = transport.open_session()
        channel.exec_command("sleep 3; printf x")
        assert (channel.recv(10), channel.recv_exit_status()) == (b"x", 0)


def test_channel_to_unreachable_target_times_out(lab_hosts):
    """A gateway would wait for minutes for a target host that is gone."""
    fleet = lab_hosts[1]
    with open_transport(fleet, OrderedTransport) as transport:
        channel = transport.open_session()
        channel.exec_command("iptables -I OUTPUT -p tcp --dport 9 -j DROP")
        assert channel.recv_exit_status() == 0
        with pytest.raises(TimeoutError, match=r"^no answer within 0\.5 s$"):
            transport.open_channel("direct-tcpip", (fleet.hosts[0].access.address, 9), ("", 0), timeout=0.5)
