"""The pair probes without root: their decisions, and ports on the loopback interface."""

import socket

import pytest

from overweave.agent.linux.commands import run_command
from overweave.agent.probe.pair_echoes import (
    FIRST_COUNT,
    FULL_SIZE_SEQUENCE,
    MTU_SEARCH_SEQUENCE,
    PeerEchoSeries,
    build_echo_schedule,
)
from overweave.agent.probe.pair_ports import (
    CONNECT,
    ECHO,
    PeerPortProbe,
    ProbeListeners,
    find_port_owner,
    parse_probe_sender,
)
from overweave.agent.probe.pair_vxlan import build_fdb_batch, build_link_batch
from overweave.agent.runtime.loop import EventLoop

LOOPBACK = "127.0.0.1"
SS_OUTPUT = """\
Netid State  Recv-Q Send-Q  Local Address:Port Peer Address:Port Process
udp   UNCONN 0      0            10.0.0.1:7946      0.0.0.0:*    users:(("dockerd",pid=12,fd=3))
udp   UNCONN 0      0             0.0.0.0:4789      0.0.0.0:*
udp   UNCONN 0      0    127.0.0.53%lo:53           0.0.0.0:*    users:(("a b\x1b",pid=13,fd=3))
tcp   LISTEN 0      5   [::ffff:10.0.0.1]:8500            *:*    users:(("consul",pid=14,fd=3))
tcp   LISTEN 0      5                   *:7946            *:*    users:(("any",pid=15,fd=3))
tcp   LISTEN 0      5             0.0.0.0:22        0.0.0.0:*    users:(("sshd",pid=16,fd=3))
"""


@pytest.mark.parametrize(
    ("port", "expected"),
    [
        (("udp", 7946, "10.0.0.1"), ("dockerd", "12")),
        (("udp", 7946, "10.0.0.2"), ("-", "0")),
        (("udp", 4789, "10.0.0.1"), ("-", "0")),
        (("udp", 53, "127.0.0.53"), ("a?b?", "13")),
        (("tcp", 8500, "10.0.0.1"), ("consul", "14")),
        (("tcp", 7946, "fd00::1"), ("any", "15")),
        (("tcp", 22, "10.0.0.1"), ("sshd", "16")),
        (("tcp", 22, "fd00::1"), ("-", "0")),
    ],
)
def test_port_owner_is_parsed_from_ss_output(port, expected):
    assert find_port_owner(SS_OUTPUT, *port) == expected


def test_probe_packet_is_ignored_unless_its_token_and_receiver_number_match():
    probes = (b"t 1 2", b"u 1 2", b"t 1 3", b"t x 2", b"t 1 2 ", b"t 1", b"")
    assert [parse_probe_sender(probe, "t", 2) for probe in probes] == [1, *[None] * 6]


def find_free_port(protocol):
    with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as sock:
        sock.bind((LOOPBACK, 0))
        return sock.getsockname()[1]


def run_probe(loop, protocol, port, mode=ECHO):
    probe = PeerPortProbe(loop, protocol, (LOOPBACK, port), mode, b"t 1 2")

    def check():
        return loop.stop() if probe.result else loop.call_later(0.001, check)

    probe.start(LOOPBACK)
    check()
    loop.run()
    return probe.result


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_listener_answers_and_records_probe(protocol, capfd):
    loop, port = EventLoop(), find_free_port(protocol)
    listeners = ProbeListeners(loop, "t", 2)
    listeners.open(protocol, port, LOOPBACK, sniff=False)
    assert capfd.readouterr().out == f"t listening {protocol} {port} {LOOPBACK}\n"
    assert run_probe(loop, protocol, port) == "ok"
    assert listeners.received == {(protocol, port, 1)}


def test_probe_distinguishes_closed_port_from_silent_foreign_listener():
    assert run_probe(EventLoop(), "tcp", find_free_port("tcp")) == "ECONNREFUSED"
    with socket.create_server((LOOPBACK, 0)) as stranger:
        results = [run_probe(EventLoop(), "tcp", stranger.getsockname()[1], mode) for mode in (CONNECT, ECHO)]
    assert results == ["ok", "mute"]


def simulate_pings(passes):
    """Return the series and the sizes sent, on a path that answers when ``passes(sequence, size)`` is
    true."""
    series, sizes = PeerEchoSeries("10.0.0.2"), []
    for send_time, sequence, size in sorted(build_echo_schedule(1500)):
        if series.should_send(sequence):
            series.send(sequence, send_time)
            sizes.append(size)
            if passes(sequence, size):
                series.answer(sequence, send_time + 0.001)
    return series, sizes


def test_lossless_path_gets_minimum_number_of_pings():
    series, sizes = simulate_pings(lambda *_: True)
    assert (series.is_complete(), sorted(sizes)) == (True, [84] * FIRST_COUNT + [1500])


def test_single_lost_ping_triggers_more_pings():
    series, _ = simulate_pings(lambda sequence, _: sequence != 3)
    assert (series.is_complete(), series.sent, len(series.round_trips)) == (False, 30, 29)


def test_mtu_search_runs_only_if_small_pings_pass_and_large_fail():
    assert {1492, 1420, 576} <= set(simulate_pings(lambda _, size: size <= 1420)[1])
    assert set(simulate_pings(lambda *_: False)[1]) == {84, 1500}


def test_sequence_numbers_are_unique_and_identify_full_size_pings():
    requests = build_echo_schedule(9000)
    assert len({sequence for _, sequence, _ in requests}) == len(requests)
    assert {
        size for _, sequence, size in requests if FULL_SIZE_SEQUENCE <= sequence < MTU_SEARCH_SEQUENCE
    } == {9000}


def test_each_peer_gets_neighbour_and_fdb_entry():
    peers = {300: "fd00::2"}
    assert build_link_batch(0, peers, 1430).splitlines()[1:] == [
        "link set ovw0 address 02:6f:76:00:00:00 mtu 1430 up",
        "address add 198.18.0.1/15 dev ovw0",
        "neigh replace 198.18.1.45 lladdr 02:6f:76:00:01:2c dev ovw0 nud permanent",
    ]
    assert build_fdb_batch(peers) == "fdb replace 02:6f:76:00:01:2c dev ovw0 dst fd00::2\n"


def test_command_receives_stdin_and_failure_raises_with_output():
    assert run_command("cat", text="in") == "in"
    with pytest.raises(OSError, match=r"^no such thing$"):
        run_command("sh", "-c", "echo no; echo such thing >&2; exit 1", text="x" * 1_000_000)
    with pytest.raises(FileNotFoundError):
        run_command("no-such-command")
