"""Tests of the timeline that shows where a run spends its time."""

from xml.etree import ElementTree

from overweave.cli.execution.timeline import Span, Timeline
from overweave.cli.report.timeline_svg import render_timeline_svg


def test_timeline_bar_of_host_activity_ends_at_last_reply_from_that_host():
    run = Timeline()
    run.begin("", "looking", 0)
    run.record_answer("a", 1)
    run.record_answer("b", 2)
    run.begin("a", "upload", 3)
    run.record_answer("a", 4)
    run.begin("a", "upload: 50 %", 5)
    run.record_answer("a", 6, finished_step="upload")
    run.record_answer("a", 7)
    run.begin("", "proof", 8)
    run.record_answer("b", 9)
    assert run.lanes == {
        "": [Span("looking", 0, 3), Span("proof", 8, 9)],
        "a": [Span("looking", 0, 1, 1), Span("upload", 3, 6, 1, done=True)],
        "b": [Span("looking", 0, 2, 1), Span("proof", 8, 9, 1)],
    }


def test_overlapping_steps_on_same_host_each_keep_own_start_and_end_time():
    run = Timeline()
    run.begin("a", "upload", 0)
    run.begin("a", "write", 1)
    run.record_answer("a", 2, finished_step="write")
    run.begin("a", "upload: 50 %", 3)
    run.record_answer("a", 6, finished_step="upload")
    assert run.lanes["a"] == [Span("upload", 0, 6, done=True), Span("write", 1, 2, done=True)]


def test_svg_draws_20_slowest_hosts_and_escapes_labels():
    lanes = {"": []} | {f"h{n}": [Span("<b> & \x1b", 0, n / 10)] for n in range(1000)}
    picture = ElementTree.fromstring(render_timeline_svg("deploy", lanes))
    assert [lane[0].text for lane in picture.findall("{*}g")] == [
        "all hosts",
        *(f"h{999 - n}" for n in range(20)),
    ]
    words = "".join(picture.itertext())
    assert "980 faster ones are left out" in words
    assert "<b> &" in words


def test_svg_omits_label_of_step_that_runs_during_another_step():
    spans = [Span("upload", 0, 6, done=True), Span("write", 1, 3, done=True), Span("run", 6, 9, done=True)]
    _, lane = ElementTree.fromstring(render_timeline_svg("deploy", {"": [], "a": spans})).findall("{*}g")
    assert [words.text for words in lane.findall("{*}text")] == ["a", "upload", "run"]
