"""How old a survey may be that the monitor's rounds and its answers share."""

from overweave.agent.engine import EngineError
from overweave.agent.monitor_surveys import Surveys
from overweave.agent.survey import Survey


def shared(seconds, problem=""):
    """Surveys that take so many ``seconds``, and the times at which they began."""
    began = []

    def survey():
        began.append(len(began) * seconds)
        if problem:
            raise EngineError(problem)
        return Survey()

    return Surveys(survey, lambda: len(began) * seconds), began


def test_a_quick_survey_serves_the_next_who_asks():
    surveys, began = shared(0.1)
    assert [surveys.get(1), surveys.get(1)] == [(Survey(), "")] * 2
    assert began == [0]


def test_a_slow_survey_is_too_old_to_confirm_a_failure_as_soon_as_it_ends():
    surveys, began = shared(3)
    for seconds in (1, 10, 1):
        surveys.get(seconds)
    assert began == [0, 3]


def test_an_engine_that_hangs_is_waited_for_once():
    surveys, began = shared(4, "no answer")
    assert (surveys.get(1), surveys.listing(1)) == ((Survey(), "no answer"), None)
    assert began == [0]
