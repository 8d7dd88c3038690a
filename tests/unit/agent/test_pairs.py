"""The pair probes without root: their decisions, and ports on the loopback interface."""

import socket

import pytest

from overweave.agent.commands import run
from overweave.agent.loop import Loop
from overweave.agent.pair_echoes import FIRST_COUNT, FULL, SEARCH, Series, schedule
from overweave.agent.pair_ports import CONNECT, ECHO, Listeners, Probe, owner, sender_of
from overweave.agent.pair_vxlan import fdb_batch, link_batch

LOOPBACK = "127.0.0.1"
SS = """\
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
def test_the_owner_of_a_port(port, expected):
    assert owner(SS, *port) == expected


def test_a_probe_counts_only_for_its_run_and_receiver():
    probes = (b"t 1 2", b"u 1 2", b"t 1 3", b"t x 2", b"t 1 2 ", b"t 1", b"")
    assert [sender_of(probe, "t", 2) for probe in probes] == [1, *[None] * 6]


def free_port(protocol):
    with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as sock:
        sock.bind((LOOPBACK, 0))
        return sock.getsockname()[1]


def probed(loop, protocol, port, mode=ECHO):
    probe = Probe(loop, protocol, (LOOPBACK, port), mode, b"t 1 2")

    def check():
        return loop.stop() if probe.result else loop.after(0.001, check)

    probe.start(LOOPBACK)
    check()
    loop.run()
    return probe.result


@pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("protocol", ["tcp", "udp"])
def test_a_listener_answers_a_probe_and_counts_it(protocol, capfd):
    loop, port = Loop(), free_port(protocol)
    listeners = Listeners(loop, "t", 2)
    listeners.open(protocol, port, LOOPBACK, sniff=False)
    assert capfd.readouterr().out == f"t listening {protocol} {port} {LOOPBACK}\n"
    assert probed(loop, protocol, port) == "ok"
    assert listeners.received == {(protocol, port, 1)}


def test_a_closed_port_refuses_and_a_stranger_is_mute():
    assert probed(Loop(), "tcp", free_port("tcp")) == "ECONNREFUSED"
    with socket.create_server((LOOPBACK, 0)) as stranger:
        results = [probed(Loop(), "tcp", stranger.getsockname()[1], mode) for mode in (CONNECT, ECHO)]
    assert results == ["ok", "mute"]


def pinged(passes):
    """The series and the sizes sent, on a path where ``passes(sequence, size)`` says what gets an answer."""
    series, sizes = Series("10.0.0.2"), []
    for at, sequence, size in sorted(schedule(1500)):
        if series.wants(sequence):
            series.send(sequence, at)
            sizes.append(size)
            if passes(sequence, size):
                series.answer(sequence, at + 0.001)
    return series, sizes


def test_a_good_path_gets_few_requests():
    series, sizes = pinged(lambda *_: True)
    assert (series.is_complete(), sorted(sizes)) == (True, [84] * FIRST_COUNT + [1500])


def test_one_loss_leads_to_more_requests():
    series, _ = pinged(lambda sequence, _: sequence != 3)
    assert (series.is_complete(), series.sent, len(series.round_trips)) == (False, 30, 29)


def test_smaller_sizes_are_tried_only_where_small_requests_pass_and_full_ones_do_not():
    assert {1492, 1420, 576} <= set(pinged(lambda _, size: size <= 1420)[1])
    assert set(pinged(lambda *_: False)[1]) == {84, 1500}


def test_sequence_numbers_are_unique_and_say_what_a_request_is_for():
    requests = schedule(9000)
    assert len({sequence for _, sequence, _ in requests}) == len(requests)
    assert {size for _, sequence, size in requests if FULL <= sequence < SEARCH} == {9000}


def test_each_peer_has_a_neighbour_entry_and_an_fdb_entry():
    peers = {300: "fd00::2"}
    assert link_batch(0, peers, 1430).splitlines()[1:] == [
        "link set ovw0 address 02:6f:76:00:00:00 mtu 1430 up",
        "address add 198.18.0.1/15 dev ovw0",
        "neigh replace 198.18.1.45 lladdr 02:6f:76:00:01:2c dev ovw0 nud permanent",
    ]
    assert fdb_batch(peers) == "fdb replace 02:6f:76:00:01:2c dev ovw0 dst fd00::2\n"


def test_a_command_gets_its_input_and_a_failure_has_its_output():
    assert run("cat", text="in") == "in"
    with pytest.raises(OSError, match=r"^no such thing$"):
        run("sh", "-c", "echo no; echo such thing >&2; exit 1", text="x" * 1_000_000)
    with pytest.raises(FileNotFoundError):
        run("no-such-command")
