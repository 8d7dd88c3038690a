"""The `Writer` contract, for the unit tests' fake and a host over ssh."""

from __future__ import annotations

import hashlib
import random

import pytest

from overweave.core.command import Secret, change, change_script, query, query_script
from overweave.core.errors import CommandFailed, ConnectionProblem
from overweave.lab.waiting import wait_for

HOSTILE_OUTPUTS = [
    "",
    "no newline at the end",
    "\n\n\n",
    "0123456789abcdef0123456789abcdef 0\n",
    "%d %s \\n $? `id` $(id) ' \"",
    "two\nlines\n\nand 'quotes'\n",
    "\x1b[31mred\x07 ünï\u202ecode\n",
]


def test_batched_queries_keep_order_exit_codes_and_streams(place):
    queries = [
        query_script('printf %s "$1"; printf %s "$1" >&2; exit "$2"', text, str(status))
        for status, text in enumerate(HOSTILE_OUTPUTS)
    ]
    answers = place.writer.ask(*queries)
    assert [(a.command, a.status, a.stdout, a.stderr) for a in answers] == [
        (q, n, text, text) for n, (q, text) in enumerate(zip(queries, HOSTILE_OUTPUTS, strict=True))
    ]


def test_arguments_arrive_unchanged(place):
    words = ["a b", "'", '"', "$HOME", "*", "\\", "-n", "&", "\n", ""]
    (answer,) = place.writer.ask(query("printf", "%s|", *words))
    assert answer.stdout == "".join(f"{w}|" for w in words)


def test_failed_query_does_not_stop_batch(place):
    answers = place.writer.ask(query("false-is-no-program"), query_script("exit 7"), query("printf", "x"))
    assert [a.status for a in answers] == [127, 7, 0]
    assert answers[2].stdout == "x"


def test_command_reading_stdin_does_not_swallow_later_commands_of_its_batch(place):
    answers = place.writer.ask(query("cat"), query("printf", "x"))
    assert [(a.status, a.stdout) for a in answers] == [(0, ""), (0, "x")]


def test_started_program_answers_interactively(place, tmp_path):
    stream = place.writer.start(
        query_script('echo "$1"; while read -r line; do echo "got $line"; done', "a b")
    )
    stream.settimeout(10)
    seen = b""
    for sent, answer in ((b"", b"a b\n"), (b"one\n", b"got one\n"), (b"two\n", b"got two\n")):
        stream.sendall(sent)
        seen = b""
        while not seen.endswith(b"\n"):
            seen += stream.recv(100)
        assert seen == answer
    stream.close()


def test_closing_stream_ends_started_program(place):
    ended = "/tmp/overweave-ended"
    stream = place.writer.start(
        change_script('mkdir -p "$(dirname "$1")"; cat > "$1.in"; mv "$1.in" "$1"', ended)
    )
    stream.sendall(b"all of it")
    stream.close()

    def text():
        return place.writer.ask(query_script('cat "$1" 2>/dev/null', ended))[0].stdout

    wait_for(text, 10, "the end of the program")
    assert text() == "all of it"
    place.writer.do(change_script('rm "$1"', ended))


def test_output_arrives_when_program_exits_before_reading_input(place):
    # More than any buffer on the way holds, so the program always ends first.
    stream = place.writer.start(change_script("echo no", stdin=bytes(8 << 20)))
    stream.settimeout(10)
    assert stream.recv(100) == b"no\n"
    stream.close()


def test_empty_batch_returns_no_results(place):
    assert place.writer.ask() == ()


def test_invalid_utf8_output_is_replaced(place):
    (answer,) = place.writer.ask(query("printf", "a\\377b"))
    assert answer.stdout == "a\ufffdb"


def test_modifying_command_returns_exit_status_stdout_and_stderr(place):
    command = change_script("printf out; printf err >&2")
    result = place.writer.do(command)
    assert (result.command, result.status, result.stdout, result.stderr) == (command, 0, "out", "err")


def test_batch_of_modifying_commands_stops_at_first_failure(place):
    trace = "/tmp/overweave-several"
    script = 'mkdir -p "${1%/*}"; cat >> "$1"; echo "$2"; exit "$2"'
    results = place.writer.do_all(
        [change_script(script, trace, status, stdin=status.encode()) for status in "00300"]
    )
    assert [next(results).stdout, next(results).stdout] == ["0\n", "0\n"]
    with pytest.raises(CommandFailed, match="exit code 3"):
        next(results)
    assert place.writer.do(change_script('cat "$1"; rm "$1"', trace)).stdout == "003"


def test_failed_modifying_command_raises_error_with_full_output(place):
    command = change_script('printf "%s\\n" 1 2 3 4 5 6; echo why >&2; exit 3')
    with pytest.raises(CommandFailed) as caught:
        place.writer.do(command)
    e = caught.value
    assert (e.status, e.output, e.host) == (3, "1\n2\n3\n4\n5\n6\nwhy", place.writer.host.name)
    assert str(e) == (
        f"{e.host}: a shell script ended with exit code 3:\n"
        "    3\n"
        "    4\n"
        "    5\n"
        "    6\n"
        "    why\n"
        "  -> fix the cause, then run the same command again: it continues from there"
    )


def test_large_binary_stdin_arrives_intact(place):
    data = random.Random(1).randbytes(1 << 20)
    output = place.writer.do(change("sha256sum", stdin=data)).stdout
    assert output.split()[0] == hashlib.sha256(data).hexdigest()


def test_large_output_is_read_while_stdin_is_sent(place):
    text = "".join(random.Random(2).choices("abcdefgh\n", k=1 << 20))
    assert place.writer.do(change("cat", stdin=text.encode())).stdout == text


def test_secret_is_passed_on_stdin(place):
    assert place.writer.do(change("cat", stdin=Secret("pä$$'wörd"))).stdout == "pä$$'wörd"


def test_command_that_ignores_stdin_succeeds(place):
    assert place.writer.do(change("true", stdin=bytes(1 << 20))).ok


def test_stream_reads_banner_from_port(place):
    stream = place.writer.stream(*place.greeting)
    try:
        stream.settimeout(10)
        data = b""
        while not data.endswith(b"\r\n"):
            piece = stream.recv(3)
            assert 0 < len(piece) <= 3
            data += piece
    finally:
        stream.close()
    assert data.startswith(b"SSH-2.0-")


def test_stream_to_closed_port_raises_connection_problem(place):
    with pytest.raises(
        ConnectionProblem, match=r"no connection to 127\.0\.0\.1 port 1 from the host"
    ) as caught:
        place.writer.stream("127.0.0.1", 1)
    assert caught.value.host == place.writer.host.name


def test_connection_reports_the_ssh_address_at_which_it_reached_the_host(place):
    assert place.writer.reached_at == place.writer.host.access.address


@pytest.mark.lab
def test_lost_connection_fails_running_command_and_later_calls(breakable):
    host, records = breakable
    with pytest.raises(ConnectionProblem) as caught:
        host.do(change("sh", "-c", "kill -9 $(ps -o ppid= $PPID); sleep 60"))
    assert str(caught.value) == (
        "host1: the ssh connection broke off during a shell script\n"
        "  -> run the same command again: it goes on from what it finds"
    )
    with pytest.raises(ConnectionProblem) as caught:
        host.ask(query("true"))
    assert str(caught.value) == "host1: the ssh connection is gone\n  -> run the same command again"
    ends = [(r.outcome, r.output) for r in records if r.what == "the ssh connection"]
    assert ends == [("is gone", "the server hung up")] * 2
