"""Keeps services from having a separate copy of their data on several hosts, unless the user has said what
that means. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.data_keys import ANONYMOUS
from overweave.agent.model.members import find_set
from overweave.core.compose import ListedMembers
from overweave.core.errors import Refused
from overweave.projects.data.choices import Choices
from overweave.projects.data.rules import Answer, Situation, is_answered
from overweave.projects.data.ways import SHARED_VOLUME
from overweave.projects.reading.kept_data import KeptByService, KeptData, list_own
from overweave.projects.reading.model import Bundle
from overweave.projects.releases.moves import list_former_hosts
from overweave.projects.survey.facts import States, find_placement

from .members import Sets, list_named, uses_member_name


class Doubling(NamedTuple):
    """Each of the ``hosts`` has its own copy of some ``data``, whose writer is in a ``group`` of tied
    services. One of its users has had only the ``former`` hosts. It ``is_first`` unless it is so already."""

    data: KeptData
    group: Sequence[str]
    hosts: Sequence[str]
    former: Sequence[str]
    is_first: bool

    @property
    def is_common(self) -> bool:
        """Whether tied services may exchange files through it."""
        return bool(self.group[1:]) and self.data.kind != ANONYMOUS

    def describe(self, verb: str) -> str:
        hosts, copy = ", ".join(self.hosts), f"with a separate copy of {self.data.what}"
        if self.group[1:]:
            return f"{', '.join(self.group)} are tied, and {hosts} {verb} run them {copy}"
        return f"{hosts} {verb} run {self.data.service} {copy}"


class UnexplainedCopies(Refused):
    """The user has yet to say whether a ``service`` is a cluster. Its name is as the options take it."""

    def __init__(self, message: str, service: str, *, hint: str) -> None:
        super().__init__(message, hint=hint)
        self.service = service


def find_doublings(
    bundle: Bundle,
    states: States,
    hosts: Mapping[str, Sequence[str]],
    choices: Choices,
    listed: ListedMembers,
    kept: KeptByService,
) -> Iterator[Doubling]:
    """Yield the data that is on several hosts, unless the user has said what that means."""
    explained = {*choices.services.get(Answer.SEPARATE, ()), *list_named(listed)}
    groups = {name: group.services for group in bundle.summary.groups for name in group.services}
    before = list_former_hosts(states)
    for name in (name for name, own in hosts.items() if own[1:] and name in bundle.services):
        group = [other for other in groups[name] if other in bundle.services]
        for data in (data for data in list_own(kept, name) if data.is_wanted and not data.is_shared):
            storage = bundle.storage.get(data.key)
            users = storage.users if storage else (name,)
            if name == users[0] and explained.isdisjoint(users) and not uses_member_name(bundle, name):
                former = min((before.get(user, ()) for user in users), key=len)
                yield Doubling(data, group, hosts[name], former, not _is_doubled(states, data, former))


def _is_doubled(states: States, data: KeptData, former: Sequence[str]) -> bool:
    """Return whether a service has had data on several hosts before this run. The VOLUME of a new image is no
    reason to stop a release."""
    last = find_placement(states)
    if not former[1:]:
        holders = last["data"][data.key]["hosts"] if data.key in last["data"] else []
        return bool(holders[1:] or (former and data.service in last["member_numbers"]))
    # The first release with `up` has recorded no data.
    is_recorded = not last["written"] or data.key in last["data"] or find_set(last["members"], data.service)
    return bool(data.is_present or is_recorded or data.kind == ANONYMOUS)


def list_doubling_refusals(
    doublings: Sequence[Doubling], choices: Choices, wished: Collection[str], sets: Sets
) -> Iterator[Refused]:
    """Refuse each group whose data is doubled for the first time, and tied services that get further hosts
    unless an option says what they start on. Only those with a ``wished`` service count, so that a way back
    is never refused."""
    asked = [
        found
        for found in doublings
        if {*found.group}.intersection(wished) and (found.is_first or _grows_unanswered(found, choices))
    ]
    for found in {found.group[0]: found for found in reversed(asked)}.values():
        writer, word = found.data.service, choices.qualify(found.data.service)
        hosts = ",".join(
            found.hosts[:1] if found.is_first and found.former[1:] else found.former or found.hosts[:1]
        )
        options = " ".join(f"--place {choices.qualify(name)}={hosts}" for name in found.group)
        cluster = ", ".join(find_set(sets, writer) or [writer])
        ways = (
            f"`{options}` keeps one copy",
            f"`--members {word}` says that it is a cluster, which replicates its data by itself; in the "
            f"inventory, that is `members: [[{cluster}]]`",
            f"`--no-members {word}` says that separate copies are meant, as for a cache; in the inventory, "
            f"that is `members: [except: [{writer}]]`",
            SHARED_VOLUME,
        )
        message = f"{found.describe('would each')}, and these would differ from the first write"
        yield UnexplainedCopies(message, word, hint="\n  -> ".join(ways))


def _grows_unanswered(found: Doubling, choices: Choices) -> bool:
    grows = found.is_common and len(found.hosts) > len(found.former)
    return grows and not is_answered(Situation.SECOND_HOST, choices.list_answers(found.group))


def describe_doubling(found: Doubling) -> str:
    return (
        f"{found.describe('each')}. Place them on one host, or accept it with "
        f"`--no-members {found.data.service}`; {SHARED_VOLUME}"
    )
