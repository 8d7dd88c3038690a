"""When the finding of a crash loop names a rollback."""

import pytest

from overweave.agent.model.releases import make_empty_history
from overweave.agent.model.vitals import Vitals
from overweave.projects.check.advice import advise_on_release
from overweave.projects.releases.history import Author, add_release

LOOPING = Vitals("shop", "web", "shop-web-2", restarts=4, runs=[17] * 3, exit_code=1, age=80)


def release(*settings):
    """Return a history whose releases, all at time 0, have these letters as the settings of web and db."""
    history = make_empty_history()
    for pair in settings:
        named = zip(("web", "db"), pair, strict=True)
        versions = {name: {"images": {}, "files": "", "settings": letter} for name, letter in named}
        history = add_release(history, versions, Author(0, "ops"))
    return history


def test_loop_since_the_current_release_is_ended_by_a_rollback():
    assert "release 2: `overweave rollback -p shop`" in advise_on_release(LOOPING, release("ax", "bx"), 80)


def test_loop_since_an_earlier_release_is_ended_by_a_rollback_of_the_service():
    advice = advise_on_release(LOOPING, release("ax", "bx", "by"), 80)
    assert "release 2: `overweave rollback -p shop web`" in advice


@pytest.mark.parametrize(
    ("age", "history", "now"),
    [(80, ["ax"], 80), (80, ["ax", "ay"], 80), (3000, ["ax", "bx"], 3000), (80, ["ax", "bx"], 90000)],
    ids=["the first release", "another service's", "it ran well at first", "it was moved a day later"],
)
def test_loop_that_no_release_began_names_no_rollback(age, history, now):
    assert advise_on_release(LOOPING._replace(age=age), release(*history), now) == ""
