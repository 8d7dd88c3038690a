"""Where the time of a run goes."""

from xml.etree import ElementTree

from overweave.cli.report.timeline_svg import timeline
from overweave.cli.timeline import Span, Timeline


def test_a_host_works_until_its_last_answer_and_then_waits():
    run = Timeline()
    run.begin("", "looking", 0)
    run.answered("a", 1)
    run.answered("b", 2)
    run.begin("a", "upload", 3)
    run.answered("a", 4)
    run.begin("a", "upload: 50 %", 5)
    run.answered("a", 6, ends="upload")
    run.answered("a", 7)
    run.begin("", "proof", 8)
    run.answered("b", 9)
    assert run.lanes == {
        "": [Span("looking", 0, 3), Span("proof", 8, 9)],
        "a": [Span("looking", 0, 1, 1), Span("upload", 3, 6, 1, done=True)],
        "b": [Span("looking", 0, 2, 1), Span("proof", 8, 9, 1)],
    }


def test_an_upload_ends_after_the_files_that_were_written_beside_it():
    run = Timeline()
    run.begin("a", "upload", 0)
    run.begin("a", "write", 1)
    run.answered("a", 2, ends="write")
    run.begin("a", "upload: 50 %", 3)
    run.answered("a", 6, ends="upload")
    assert run.lanes["a"] == [Span("upload", 0, 6, done=True), Span("write", 1, 2, done=True)]


def test_of_a_thousand_hosts_the_slowest_are_drawn_and_their_words_stay_text():
    lanes = {"": []} | {f"h{n}": [Span("<b> & \x1b", 0, n / 10)] for n in range(1000)}
    picture = ElementTree.fromstring(timeline("deploy", lanes))
    assert [lane[0].text for lane in picture.findall("{*}g")] == [
        "all hosts",
        *(f"h{999 - n}" for n in range(20)),
    ]
    words = "".join(picture.itertext())
    assert "980 faster ones are left out" in words
    assert "<b> &" in words


def test_a_step_beside_another_does_not_cover_its_words():
    spans = [Span("upload", 0, 6, done=True), Span("write", 1, 3, done=True), Span("run", 6, 9, done=True)]
    _, lane = ElementTree.fromstring(timeline("deploy", {"": [], "a": spans})).findall("{*}g")
    assert [words.text for words in lane.findall("{*}text")] == ["a", "upload", "run"]
