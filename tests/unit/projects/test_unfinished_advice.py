"""The commands that are printed for a change that is half done."""

import pytest

from overweave.agent.model.drain_mark import Drain
from overweave.agent.model.record_format import make_empty_record
from overweave.agent.model.releases import UP, Attempt
from overweave.projects.releases.advice import advise_on_unfinished
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import HostState


@pytest.mark.parametrize(
    ("drain", "options"), [(None, " --place db=a --move-data db"), (Drain(former={}, stopped={}), "")]
)
def test_rollback_brings_moved_data_back_unless_its_host_is_drained(drain, options):
    record = make_empty_record()
    record["placement"] |= {"serial": 1, "services": {"db": ["b"]}}
    move = Attempt(kind=UP, host="", release=0, services=[], answers=["--move-data"], former=["a"])
    record["history"] |= {"running": {"db": {}}, "unfinished": ["db"], "attempts": {"db": move}}
    states = {"a": HostState(record, drain=drain), "b": HostState(record | {"started": {"db": {}}})}
    advice = advise_on_unfinished("shop", find_history(states), ["db"], states)
    assert advice.endswith(f"`overweave rollback -p shop{options}` undoes it")
