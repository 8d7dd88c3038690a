"""Decides whether it is news that somebody else has deployed a project last."""

from __future__ import annotations

from overweave.agent.model.releases import list_lineage
from overweave.projects.planning.outcomes import find_last_deployment
from overweave.projects.reading.git import contains_commit
from overweave.projects.releases.history import find_history
from overweave.projects.survey.facts import States


def has_deployed_work(folder: str, who: str, states: States) -> bool:
    """Return whether the checkout in a folder has all that is deployed, so that `up` undoes nobody's work."""
    history, last = find_history(states), find_last_deployment(states)
    if not last or history["unfinished"] or not (lineage := list_lineage(history)):
        return False
    is_contained = contains_commit(folder, lineage[0]["commit"])
    if is_contained is None:
        # The runners of one pipeline differ only in their host names.
        return (last["who"].partition("@")[0], last["folder"]) == (who.partition("@")[0], folder)
    return is_contained
