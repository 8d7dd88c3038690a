"""The cache of engine surveys that the monitor's rounds and its answers to peers share."""

from overweave.agent.check.survey import Survey
from overweave.agent.monitor.surveys import SurveyCache
from overweave.agent.runtime.engine import EngineError


def make_survey_cache(seconds, problem=""):
    """Return a cache whose surveys each take ``seconds``, and the list of their start times."""
    began = []

    def survey():
        began.append(len(began) * seconds)
        if problem:
            raise EngineError(problem)
        return Survey()

    return SurveyCache(survey, lambda: len(began) * seconds), began


def test_recent_docker_container_scan_is_served_from_cache():
    surveys, began = make_survey_cache(0.1)
    assert [surveys.get(1), surveys.get(1)] == [(Survey(), "")] * 2
    assert began == [0]


def test_age_of_cached_container_scan_counts_from_when_the_scan_began():
    surveys, began = make_survey_cache(3)
    for seconds in (1, 10, 1):
        surveys.get(seconds)
    assert began == [0, 3]


def test_engine_timeout_is_cached_for_next_caller():
    surveys, began = make_survey_cache(4, "no answer")
    assert (surveys.get(1), surveys.get_listing(1)) == ((Survey(), "no answer"), None)
    assert began == [0]
