"""Tests of folding host names into ranges such as host[1-3]."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from overweave.cli.report.truncation import format_nodeset, summarize_hosts


@pytest.mark.parametrize(
    ("names", "told"),
    [
        ([], ""),
        (["host1"], "host1"),
        (["web"], "web"),
        (["host1", "host2", "host3"], "host[1-3]"),
        (["host3", "host1", "host2", "host7", "host9", "host10"], "host[1-3,7,9-10]"),
        (["host1", "host3"], "host[1,3]"),
        (["n08", "n09", "n10"], "n[08-10]"),
        (["n1", "n01"], "n1, n01"),
        (["web1.eu", "web2.eu", "web1.us", "db"], "web[1-2].eu, web1.us, db"),
        (["10.0.0.1", "10.0.0.2"], "10.0.0.[1-2]"),
        (["r1c1", "r1c2", "r2c1"], "r1c[1-2], r2c1"),
        (["a" + "9" * 10, "a" + "9" * 9], "a9999999999, a999999999"),
    ],
)
def test_numbered_host_names_are_abbreviated_as_bracketed_ranges(names, told):
    assert format_nodeset(names) == told


def expand_nodeset(folded):
    found = set()
    for word in folded.split(", "):
        inner = re.fullmatch(r"(.*)\[(.*)\](.*)", word, re.S)
        if inner is None:
            found.add(word)
            continue
        for part in inner[2].split(","):
            low, _, high = part.partition("-")
            width = len(low) if low.startswith("0") else 0
            found |= {f"{inner[1]}{n:0{width}}{inner[3]}" for n in range(int(low), int(high or low) + 1)}
    return found


NAMES = st.from_regex(r"\A[a-z]{0,2}[0-9]{0,2}[a-z.]{0,2}[0-9]{1,3}[a-z]{0,2}\Z")


@given(st.lists(NAMES, min_size=1, max_size=30, unique=True))
def test_host_names_abbreviated_as_ranges_expand_back_to_same_names(names):
    assert expand_nodeset(format_nodeset(names)) == set(names)


@given(st.lists(st.text(), max_size=5))
def test_abbreviating_host_names_as_ranges_never_raises_on_arbitrary_text(names):
    assert isinstance(format_nodeset(names), str)


@pytest.mark.parametrize(
    ("hosts", "summary"),
    [
        (["web1", "web2"], "web1, web2"),
        ([f"10.0.0.{n}" for n in range(11, 61)], "10.0.0.[11-60]"),
        ([f"10.0.{n}.7" for n in range(50)], "10.0.0.7, 10.0.1.7, 10.0.2.7 and 47 more"),
        (
            [f"{n}.eu-central.compute.example.com" for n in "ab"],
            "a.eu-central.compute.example.com and 1 more",
        ),
    ],
)
def test_summary_of_hosts_stays_short_also_if_their_names_form_no_range(hosts, summary):
    assert summarize_hosts(hosts, 30) == summary
