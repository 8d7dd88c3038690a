"""Words the question before a plan. Pure."""

from __future__ import annotations

from overweave.core.wording import format_count
from overweave.network.engines.restarts import describe_deleted
from overweave.operations.questions import Effect, Question

from . import cuts
from .truncation import MAX_REMINDER_LENGTH, summarize_containers

HEADINGS = {
    Effect.RESTART_WITH_ENGINE: "Engines restart, and these containers with them",
    Effect.STOP: "These may restart or stop",
    Effect.RESTART_ON_NEW_NETWORK: "These restart on the new network",
    Effect.MOVE: "These move to the new network while they run, and may lose their connections",
    Effect.RECONNECT: "These lose their connections for a moment",
    Effect.DISCONNECT: "These containers are disconnected",
}


def format_question(question: Question) -> str:
    """Return the sentences that need a yes or --yes; "" if there are none. Wider access is not among them:
    see `access.describe_widening`."""
    sentences = [question.statement] if question.statement else []
    for effect, heading in HEADINGS.items():
        if containers := question.list_subjects(effect):
            sentences.append(f"{heading}: {summarize_containers(containers, MAX_REMINDER_LENGTH)}.")
    if question.list_subjects(Effect.ENCRYPT):
        sentences.append(
            "Traffic between the hosts would cross a public network in clear, so the overlay moves into an "
            "encrypted tunnel while it runs. `overweave deploy-overlay --no-encrypt` declines that."
        )
    if question.list_subjects(Effect.DELETE):
        sentences += describe_deleted(question.plan)
    if question.list_subjects(Effect.CUT_CONNECTION):
        sentences.append(cuts.format_cut_warning(question.plan))
    return " ".join(sentences)


def format_quorum_risk(question: Question) -> str:
    """Return what needs --risk-quorum, and no yes allows; "" if nothing does."""
    stops = ", ".join(stop for stop, _ in question.list_subjects(Effect.ENDANGER_CLUSTER))
    return stops and f"a cluster may lose its quorum while these members stop: {stops}"


def format_short_prompt(question: Question) -> str:
    """Return a prompt for a terminal if containers only stop, or move beside those that stop, since the plan
    above has just named them."""
    stopped = question.list_subjects(Effect.STOP, Effect.RESTART_ON_NEW_NETWORK)
    moved = question.list_subjects(Effect.MOVE)
    if question.statement or not stopped or len(stopped) + len(moved) < len(question.disturbances):
        return ""
    moves = f", and {len(moved)} move to the new network, which may cut connections" if moved else ""
    return f"Let {format_count(len(stopped), 'running container')} restart or stop{moves}?"
