"""Compares a run from the user's files with the origin of the release that runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from overweave.agent.model.releases import Origin, list_lineage
from overweave.core.compose import ComposeSource
from overweave.core.errors import Refused, raise_refusals
from overweave.fleet.session import Session
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.outcomes import find_last_deployment
from overweave.projects.reading.missing_files import Clone
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.history import find_history
from overweave.projects.releases.origins import ProjectInputs, list_inputs, read_inputs
from overweave.projects.releases.saved import fetch_compose_file_names
from overweave.projects.survey.facts import States

from .accidents import OriginComparison, refuse_default_secrets


def compare_origin(
    session: Session,
    source: ComposeSource,
    bundle: Bundle,
    states: States,
    intent: Intent,
    survey_others: Callable[[], Mapping[str, States]],
) -> Intent:
    """Return the intent with what the run reads. Raises `Refused` if that looks like an accident."""
    inputs, origin = list_inputs(source, bundle), _find_origin(session, bundle, states, intent.who)
    refusals: list[Refused] = []
    if source.is_named_by_user and (not origin or origin["tracked"] is None):
        refusals += refuse_default_secrets(bundle, inputs, states, survey_others())
    if not origin:
        raise_refusals(refusals)
        return replace(intent, inputs=inputs)
    comparison = OriginComparison(source, bundle, inputs, origin, states, "run" if intent.one_off else "up")
    if not (source.takes_any_commit or intent.one_off):
        # An older commit may also have other files, and those are not the cause.
        raise_refusals([*comparison.refuse_older_commit()])
    if not intent.drops_settings:
        refusals += (*comparison.refuse_other_compose_files(), *comparison.refuse_other_env_files())
    raise_refusals(refusals)
    former = read_inputs(origin)
    inputs = ProjectInputs(inputs.compose.keep_naming(former.compose), inputs.env.keep_naming(former.env))
    # A pipeline's env file may have another name each time, which is no news.
    is_same = inputs.compose.paths == former.compose.paths and inputs.env.are_named == former.env.are_named
    return replace(
        intent,
        inputs=inputs,
        has_other_inputs=not is_same or (intent.drops_settings and inputs.env != former.env),
        lacks_env_file=comparison.lacks_env_file(),
    )


def _find_origin(session: Session, bundle: Bundle, states: States, who: str) -> Origin | None:
    """Return the origin of the current release. Of one that an earlier build has made, the hosts still have
    the commit, the deployer and the Compose files."""
    history = find_history(states)
    if not (lineage := list_lineage(history)):
        return None
    if origin := lineage[0].get("origin"):
        return origin
    snapshots = [version["snapshot"] for version in history["running"].values() if "adopted" not in version]
    if not snapshots:
        return None
    last = find_last_deployment(states)
    is_same_checkout = last and (last["who"], last["folder"]) == (who, bundle.path)
    return Origin(
        clone=Clone(bundle.path).key if is_same_checkout else "",
        commit=lineage[0]["commit"],
        commit_time=0,
        files=fetch_compose_file_names(session, bundle.name, max(snapshots)) or [*bundle.files],
        names_files=False,
        env_files=[],
        names_env_files=False,
        tracked=None,
    )
