"""Tests how a program on a host is read, whatever it prints."""

from __future__ import annotations

import itertools
import shutil
import subprocess
import sys

import pytest
from tests.unit.remote.facts.streams import Place

from overweave.core.errors import ConnectionProblem, Interrupted
from overweave.core.parallel import Cancel
from overweave.remote.agent import FIND_PYTHON, SEND_SECONDS, Program, bundle


class Lines(list):
    """A report that keeps what it is told."""

    read = list.append


def program(place, **more):
    made = Program(place, "path_mtu", "t", (1, 51820), Lines(), seconds=9, **more)
    return made, made.report


def talk(*chunks, seconds=5, cancel=None):
    place = Place(*chunks)
    made, lines = program(place)
    return made, lines, made.listen(lambda said: ["ready"] in said, seconds, place.clock, cancel or Cancel())


def test_lines_come_in_pieces_and_with_noise_around_them():
    _, lines, came = talk(b"Last login: today\r\nt rea", TimeoutError(), b"dy\nmore")
    assert came
    assert lines == [["ready"]]


def test_a_line_without_its_end_is_none():
    _, lines, came = talk(b"t ready")
    assert not came
    assert lines == []


def test_a_program_that_says_nothing_is_given_up_after_its_time():
    made, _, came = talk(*[TimeoutError()] * 1000)
    assert not came
    assert not made.ended


def test_a_program_that_ends_is_noticed():
    made, _, came = talk(b"sh: 1: nsenter: not found\n")
    assert not came
    assert made.ended


def test_a_program_without_an_end_is_cut_off():
    chunks = itertools.repeat(b"x" * (1 << 16), 1000)
    made, _, came = talk(*chunks)
    assert not came
    assert made.ended
    assert made._read == (1 << 20) + (1 << 16)


def test_a_connection_that_breaks_off_is_a_connection_problem():
    with pytest.raises(ConnectionProblem) as caught:
        talk(OSError("Socket is closed"))
    assert str(caught.value) == (
        "host1: the measurement broke off: Socket is closed\n"
        "  -> is the host up? Then run the same command again"
    )


def test_ctrl_c_ends_it():
    cancel = Cancel()
    cancel.set()
    with pytest.raises(Interrupted):
        talk(TimeoutError(), cancel=cancel)


def test_what_is_told_goes_as_lines_and_does_not_wait_for_ever():
    place = Place()
    made, _ = program(place)
    made.tell(["one", "two words"])
    assert place.said.sent == b"one\ntwo words\n"
    assert place.said.seconds == SEND_SECONDS


def test_what_can_not_be_told_is_seen_as_the_end_of_what_it_says():
    place = Place(refuses=OSError("Socket is closed"))
    made, _ = program(place)
    made.tell(["one"])
    assert not made.listen(lambda said: False, 5, place.clock, Cancel())
    assert made.ended


def test_closing_twice_and_a_stream_that_can_not_be_closed():
    place = Place(refuses=OSError("Socket is closed"))
    made, _ = program(place)
    made.close()
    made.close()
    assert not place.said.open


def test_its_text_goes_by_standard_input_and_its_words_as_arguments():
    place = Place()
    program(place, namespace="/proc/7/ns/net")
    namespace, _, *words = place.command.words[4:]
    assert place.command.stdin == bundle("path_mtu").encode()
    assert (namespace, words) == ("/proc/7/ns/net", ["9", str(len(place.command.stdin)), "t", "1", "51820"])


def test_a_host_without_python_says_so(tmp_path):
    place = Place()
    program(place)
    for name in ("sh", "cat"):
        (tmp_path / name).symlink_to(shutil.which(name))
    said = subprocess.check_output(place.command.words, input=b"", env={"PATH": str(tmp_path)})
    made, lines, came = talk(said, TimeoutError())
    assert (made.no_python, made.ended, lines, came) == (True, True, [], False)


@pytest.mark.parametrize(
    ("programs", "found"),
    [
        ({}, ""),
        ({"python3": sys.executable}, "python3"),
        ({"python3": "/bin/false"}, ""),
        ({"python3": "/bin/false", "python3.6": "/bin/false", "python3.9": sys.executable}, "python3.9"),
    ],
    ids=["none", "current", "too old", "too old, and a later one"],
)
def test_the_python_that_a_host_uses(tmp_path, programs, found):
    assert python_among(programs, tmp_path / "bin") == found


def test_a_shim_that_does_not_run_is_skipped(tmp_path):
    assert (
        python_among({"python3.8": "/bin/false", "python3": sys.executable}, tmp_path / "shims") == "python3"
    )


def python_among(programs, folder):
    folder.mkdir()
    for name, target in programs.items():
        (folder / name).symlink_to(target)
    words = ("/bin/sh", "-c", f'{FIND_PYTHON}printf %s "$python"')
    return subprocess.check_output(words, env={"PATH": str(folder)}, text=True)
