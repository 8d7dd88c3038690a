"""Tests of the HTML report's source: its content and escaping. tests/browser tests the rendered page."""

from __future__ import annotations

import base64
import hashlib
import json
import re
from html.parser import HTMLParser

import pytest
from tests.unit.cli.report.fleets import (
    HOSTILE_STRINGS,
    REPORT_TIME,
    make_fleet_proof,
    make_hostile_proof,
    make_two_fault_proof,
)

from overweave.cli.report.proof.html import render_proof_page


class ParsedPage(HTMLParser):
    """Elements with their attributes, and the texts of scripts and styles."""

    def __init__(self, text):
        super().__init__()
        self.elements, self.raw = [], []
        self.feed(text)
        self.close()

    def handle_starttag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))
        if tag in ("script", "style"):
            self.raw.append("")

    def handle_endtag(self, tag):
        self.elements.append((f"/{tag}", {}))

    def handle_data(self, data):
        if self.elements and self.elements[-1][0] in ("script", "style"):
            self.raw[-1] += data


def test_page_embeds_host_pair_results_and_failure_causes_as_json():
    page = ParsedPage(render_proof_page(make_two_fault_proof(25), REPORT_TIME))
    embedded = json.loads(page.raw[1])
    assert embedded["at"] == "2026-03-14 09:26:53 UTC"
    assert (len(embedded["hosts"]), len(embedded["pairs"]), embedded["green"]) == (25, 600, False)
    assert embedded["causes"][1]["pairs"] == [[13, 18], [18, 13]]
    assert [pair[:4] for pair in embedded["pairs"] if pair[:2] == [13, 18]] == [
        [13, 18, "overlay alone fails", ["tcp", "mtu"]]
    ]


def test_page_is_self_contained_with_strict_content_security_policy():
    page = ParsedPage(render_proof_page(make_fleet_proof(3), REPORT_TIME))
    policy = next(a["content"] for _, a in page.elements if "Content-Security-Policy" in a.values())
    style, _, code = page.raw
    assert policy.startswith("default-src 'none'; ")
    for text in (style, code):
        digest = base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
        assert f"'sha256-{digest}'" in policy
    assert "unsafe" not in policy
    # What is fetched by itself: src, and href of a link; @import and url() in style.
    assert [a["href"] for tag, a in page.elements if tag == "link"] == ["data:,"]
    assert not any("src" in a for _, a in page.elements)
    assert not re.search(r"@import|url\(", style)
    assert not any(name.startswith("on") or name == "style" for _, a in page.elements for name in a)


@pytest.mark.parametrize("word", HOSTILE_STRINGS)
def test_hostile_strings_cannot_change_html_structure(word):
    tame, page = (
        ParsedPage(render_proof_page(make_hostile_proof("tame"), REPORT_TIME)),
        ParsedPage(render_proof_page(make_hostile_proof(word), REPORT_TIME)),
    )
    assert page.elements == tame.elements
    assert not re.search(r"[<>&]", page.raw[1])
    assert json.loads(page.raw[1])["hosts"][1] == "b"


def test_page_for_50_hosts_stays_under_size_limit():
    assert len(render_proof_page(make_fleet_proof(50), REPORT_TIME)) < 1_200_000
