"""Whatever a proof holds, no report of it raises, and each is well formed."""

from __future__ import annotations

import io
import json
from xml.etree import ElementTree

from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families
from tests.unit.cli.report.fleets import HOSTILE_STRINGS, REPORT_TIME

from overweave.checks.probing.verdict import Verdict
from overweave.checks.proof.matrix import (
    OVERLAY_CHECKS,
    UNDERLAY_CHECKS,
    Cause,
    EncryptionTraffic,
    IsolationResult,
    Matrix,
    PairResult,
    VxlanEvidence,
)
from overweave.cli.report import data
from overweave.cli.report.proof import matrix as matrix_text
from overweave.cli.report.proof.html import render_proof_page
from overweave.cli.report.proof.junit import format_proof_junit
from overweave.cli.report.proof.prometheus import format_proof_metrics
from overweave.cli.report.terminal import SafeConsole

WORD = st.sampled_from(HOSTILE_STRINGS) | st.text(st.characters(codec=None), max_size=8)
HOST = st.sampled_from(["a", "b", "c"]) | WORD
NUMBER = st.none() | st.floats() | st.floats(0, 100)
VERDICT = st.builds(Verdict, st.booleans(), WORD, NUMBER, NUMBER)
CHECK = st.sampled_from(OVERLAY_CHECKS) | WORD
PAIR = st.builds(
    PairResult,
    HOST,
    HOST,
    st.dictionaries(CHECK, VERDICT, max_size=4),
    st.dictionaries(st.sampled_from(UNDERLAY_CHECKS) | WORD, VERDICT, max_size=3),
    st.lists(CHECK, max_size=3, unique=True).map(tuple),
)
COUNT = st.integers(0, 10**6)


def make_short_tuples(strategy):
    return st.lists(strategy, max_size=3).map(tuple)


PROOF = st.builds(
    Matrix,
    WORD,
    st.lists(HOST, max_size=4, unique=True).map(tuple),
    make_short_tuples(PAIR),
    st.dictionaries(HOST, st.builds(VxlanEvidence, COUNT, WORD, COUNT, COUNT), max_size=3),
    st.floats(0, 1000),
    make_short_tuples(
        st.builds(
            Cause, WORD, WORD, WORD, WORD, make_short_tuples(WORD), make_short_tuples(st.tuples(HOST, HOST))
        )
    ),
    make_short_tuples(CHECK),
    WORD,
    st.dictionaries(CHECK, COUNT, max_size=2),
    make_short_tuples(st.builds(IsolationResult, WORD, WORD, WORD)),
    encryption=st.sampled_from(["", "ESP", "WireGuard"]),
    traffic=st.dictionaries(
        HOST, st.builds(EncryptionTraffic, COUNT, COUNT, make_short_tuples(WORD), WORD), max_size=3
    ),
)


@given(PROOF, st.integers(20, 200))
@settings(max_examples=200)
def test_every_report_format_is_well_formed_for_arbitrary_connectivity_results(proof, width):
    file = io.StringIO()
    SafeConsole(file=file, width=width).print(matrix_text.matrix(proof, width))
    file.getvalue().encode()
    summary = proof.summary if proof.alone else "directed pairs green on"
    # Long lines are wrapped and indented.
    assert "".join(summary.split()) in "".join(file.getvalue().split()) or width < 60
    json.dumps(data.proof_to_json(proof), allow_nan=False)
    ElementTree.fromstring(format_proof_junit(proof, REPORT_TIME).encode())
    list(text_string_to_metric_families(format_proof_metrics(proof, REPORT_TIME)))
    page = render_proof_page(proof, REPORT_TIME)
    page.encode()
    json.loads(page.partition('id="data">')[2].partition("</script>")[0])
