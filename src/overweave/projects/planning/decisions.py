"""Decides where a project's services run, and what happens to its data and images. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import field
from functools import partial

from overweave.agent.model.releases import DRAIN, UNDRAIN
from overweave.core.compose import ListedMembers
from overweave.core.errors import collect_refusals, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.model import Images
from overweave.projects.data.cases import Namesake
from overweave.projects.data.plan import DataPlan, plan_data
from overweave.projects.data.restore import clear_target, describe_rivals
from overweave.projects.data.rules import Answer
from overweave.projects.data.stages import list_stopping
from overweave.projects.data.views import Outlook
from overweave.projects.data.volumes import VolumePlanner
from overweave.projects.hosts.compose_program import FIRST_WITH_STABLE_HASH, HostCompose
from overweave.projects.hosts.doubling import Doubling, find_doublings, list_doubling_refusals
from overweave.projects.hosts.members import Sets, choose_listed, find_sets
from overweave.projects.hosts.placement import (
    Place,
    drop_drained,
    explain_choices,
    place_one_off,
    place_services,
    require_undrained,
)
from overweave.projects.hosts.replicas import divide_replicas
from overweave.projects.hosts.skipping import find_kept_hosts
from overweave.projects.hosts.spreading import spread_services
from overweave.projects.images.plan import ImagePlan, ImagePlanner
from overweave.projects.reading.kept_data import KeptByService, find_kept_data, list_present_keepers
from overweave.projects.reading.model import Build, Bundle
from overweave.projects.survey.facts import States, find_placement

from .intent import Intent

CHOICE_REASONS = {DRAIN: "the drain of {host} takes it there", UNDRAIN: "it ran there before the drain"}


@frozen
class Surroundings:
    """What a project meets on the hosts. ``neighbours`` are the run's other projects, and ``addresses`` those
    by which the user reaches the hosts. ``written`` has a file that a service has written into its container,
    for those that `--spread` would otherwise move. The fleet ``has_detours`` unless the user has declined
    them."""

    compose: Mapping[str, HostCompose] = field(default_factory=dict)
    archives: Images = field(default_factory=Images)
    neighbours: Collection[str] = ()
    namesake: Namesake | None = None
    outlook: Outlook = field(default_factory=Outlook)
    addresses: Mapping[str, str] = field(default_factory=dict)
    written: Mapping[str, str] = field(default_factory=dict)
    has_detours: bool = True

    def can_build(self, host: str, builds: Iterable[Build]) -> bool:
        return host not in self.compose or not self.compose[host].find_builder_problem(builds)

    def has_old_compose(self, host: str) -> bool:
        """Return whether a host's Compose recreates a service when ``--no-deps`` comes or goes."""
        return host in self.compose and self.compose[host].is_before(FIRST_WITH_STABLE_HASH)


@frozen
class Decisions:
    """All that is settled before the hosts compare their files.

    - ``hosts``: those of each service; ``local`` has the services of each host.
    - ``kept``: the skipped hosts on which each service stays placed.
    - ``members``: the project's sets. ``listed_members`` is what the inventory says of them.
    - ``doublings``: the data of tied services of which several hosts have their own copy.
    - ``stopping``: the services that stop for a move, by source.
    - ``removed``: each host and service whose containers go before the starts.
    - ``dropped``: the services that the project loses.
    """

    bundle: Bundle = field(repr=False)
    states: States = field(repr=False)
    intent: Intent
    around: Surroundings
    places: Mapping[str, Place]
    hosts: Mapping[str, Sequence[str]]
    local: Mapping[str, Sequence[str]]
    kept: Mapping[str, Sequence[str]]
    kept_data: KeptByService
    members: Sets
    listed_members: ListedMembers
    doublings: Sequence[Doubling]
    data: DataPlan
    stopping: Mapping[str, Sequence[str]]
    removed: frozenset[tuple[str, str]]
    dropped: frozenset[str]
    images: ImagePlan = field(repr=False)


def decide_project(bundle: Bundle, states: States, intent: Intent, around: Surroundings) -> Decisions:
    """Place the services, and apply the rules for data and images. Raises `Refused`."""
    drained = [host for host, state in states.items() if state.is_drained and host not in intent.reopened]
    wishes = drop_drained(bundle, states, intent.wishes, intent.typed, drained)
    versions = intent.target.versions if intent.target else {}
    former = {name: version["hosts"] for name, version in versions.items()}
    places = place_services(bundle, states, wishes, intent.choices, drained, intent.away, former)
    if reason := CHOICE_REASONS.get(intent.cause.kind):
        places = explain_choices(places, intent.typed, reason.format(host=intent.cause.host))
    listed_members = choose_listed(bundle, states, intent.members, intent.choices.members)
    divided = {*find_placement(states)["divided"]}
    find_kept = partial(
        find_kept_data, states, bundle, volumes=around.outlook.volumes, written=around.written
    )
    if intent.spreads:
        unplaced = find_kept()
        sets = find_sets(bundle, states, {}, listed_members, unplaced)
        places, newly_divided = spread_services(bundle, states, places, wishes, sets, drained, unplaced)
        divided.update(newly_divided)
    if intent.one_off:
        places = place_one_off(bundle, states, places, *intent.one_off)
    hosts = {name: place.hosts for name, place in places.items()}
    require_undrained(states, hosts, intent.choices, drained)
    local = {host: [name for name in hosts if host in hosts[name]] for host in states}
    kept = find_kept_hosts(bundle, find_placement(states), wishes, intent.away)
    if intent.one_off:
        # The service's other hosts keep their copies of its data.
        placed = find_placement(states)["services"]
        kept = {
            name: [host for host in placed.get(name, ()) if host not in own] for name, own in hosts.items()
        }
    all_hosts = {name: [*own, *kept.get(name, ())] for name, own in hosts.items()}
    kept_data = find_kept(hosts=all_hosts)
    bundle = divide_replicas(bundle, all_hosts, divided)
    separate = intent.choices.services.get(Answer.SEPARATE, ())
    members = find_sets(bundle, states, all_hosts, listed_members, kept_data, separate)
    doublings = [*find_doublings(bundle, states, all_hosts, intent.choices, listed_members, kept_data)]
    wished = intent.typed if intent.target or intent.one_off else hosts
    refusals = [*list_doubling_refusals(doublings, intent.choices, wished, members)]
    with collect_refusals(refusals):
        data = plan_data(
            bundle,
            states,
            hosts,
            intent.choices,
            removes_orphans=intent.remove_orphans,
            namesake=around.namesake,
            kept=kept,
            outlook=around.outlook,
        )
    raise_refusals(refusals)
    VolumePlanner(
        bundle, states, hosts, intent.choices, data, intent.remove_orphans, is_one_off=bool(intent.one_off)
    ).add_changes()
    if restore := intent.restore:
        data.notes += describe_rivals(bundle.name, data, states, restore.service)
        if restore.clears_target:
            clear_target(data, states, restore.service, hosts[restore.service][0], intent.choices)
    stopping = list_stopping(data, local)
    images = ImagePlanner(
        bundle=bundle,
        states=states,
        places=hosts,
        moving=data.moving,
        archives=around.archives,
        can_build=around.can_build,
        pull=intent.pull,
        now=intent.time,
        kept_data=kept_data,
        versions=versions,
        moves_tags_back=intent.moves_tags_back,
        restored=intent.restored,
        refetched=intent.refetched,
        builders=intent.list_builders(find_placement(states)),
    ).plan_images()
    return Decisions(
        bundle=bundle,
        states=states,
        intent=intent,
        around=around,
        places=places,
        hosts=hosts,
        local=local,
        kept=kept,
        kept_data=kept_data,
        members=members,
        listed_members=listed_members,
        doublings=[found for found in doublings if found.is_common],
        data=data,
        stopping=stopping,
        removed=frozenset((*data.replaced, *((h, name) for h in stopping for name in stopping[h]))),
        dropped=_list_dropped(bundle, states, intent),
        images=images,
    )


def _list_dropped(bundle: Bundle, states: States, intent: Intent) -> frozenset[str]:
    present = (container.service for state in states.values() for container in state.containers)
    orphans = frozenset((*find_placement(states)["services"], *present)) - {
        *bundle.services,
        *bundle.unselected,
    }
    if intent.remove_orphans:
        return orphans
    # A service with data goes only on request.
    return orphans.intersection(intent.target.removed if intent.target else ()) - list_present_keepers(states)
