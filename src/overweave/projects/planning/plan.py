"""Puts the steps that carry out the decisions about one project in their order. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING

from overweave.agent.model.mount_paths import get_relocated_paths
from overweave.agent.model.placement import Deployment, Placement
from overweave.agent.model.releases import DRAIN
from overweave.core.errors import Refused, collect_refusals, raise_refusals
from overweave.core.grouping import group_by_key
from overweave.projects.addresses.holding import HoldOrder
from overweave.projects.data.plan import Move
from overweave.projects.data.room import Landing
from overweave.projects.data.stages import DataStages, MovePlanner
from overweave.projects.data.steps import RestoreBackup
from overweave.projects.data.transfers import Convoy
from overweave.projects.hosts.skipping import describe_abandonment, list_lost_hosts
from overweave.projects.hosts.staying import describe_moved_ports
from overweave.projects.reading.kept_data import find_image_volumes
from overweave.projects.steps.members import AwaitMembers
from overweave.projects.steps.services import RemoveServices, StopServices
from overweave.projects.survey.facts import find_placement
from overweave.remote.steps import Stage, Step, make_plan

from .addresses import AddressPlanner
from .decisions import Decisions
from .detours import foresee_detours
from .differences import describe_differences, find_broken_expectations
from .files import FileChanges, FilePlanner
from .holds import HoldPlanner, foresee_holds
from .http_proxies import find_proxied_calls
from .members import SetChange, describe_risks, list_set_changes
from .mending import UNCONFIRMED, describe_containers
from .model import Guess, ProjectPlan
from .obstacles import ObstacleFinder
from .outcomes import (
    describe_host_files,
    describe_other_deployer,
    find_changed_attachments,
    find_changed_variables,
    find_last_deployment,
    find_new_images,
    list_host_files,
    list_outcomes,
)
from .packing import Packer
from .placement_notes import describe_placement, find_empty_hosts
from .proxies import foresee_containers
from .proxy_settings import plan_proxy_checks
from .records import make_placement, plan_records, plan_settlement
from .releases import plan_release_stages
from .removals import Removals, list_unplaced, plan_hook_readings, plan_removals, settle_updates
from .start_stages import StartPlanner
from .starts import ADOPTED, NOT_READY, OTHER_SHARE, StartFinder, Starts
from .strategy import Strategy, choose_move_strategy, describe_shifting_ports
from .updates import UpdatePlanner
from .written_files import list_vacated

if TYPE_CHECKING:
    from overweave.projects.adoption.model import Adoption


def plan_project(
    packer: Packer,
    files: Mapping[str, FileChanges],
    convoy: Convoy,
    landings: Mapping[Move, Landing] | None = None,
    adoption: Adoption | None = None,
    writers: Collection[tuple[str, str]] = (),
) -> ProjectPlan:
    """Plan a project, given the hosts' answers to the packer's shipments. The ``writers`` are the services
    and hosts with files in their containers. Raises `Refused` for what would keep a service from starting."""
    planner = _ProjectPlanner(packer.decisions, packer, files, convoy, landings or {}, adoption, writers)
    return planner.plan_project()


@dataclass
class _ProjectPlanner:
    decided: Decisions
    packer: Packer
    files: Mapping[str, FileChanges]
    convoy: Convoy
    landings: Mapping[Move, Landing]
    adoption: Adoption | None
    writers: Collection[tuple[str, str]]

    def plan_project(self) -> ProjectPlan:
        decided, starts = self.decided, self._starts
        bundle, states, data = decided.bundle, decided.states, decided.data
        removals = self._removals.steps
        placement = self._placement
        begin, end = plan_release_stages(
            decided,
            placement["services"].keys(),
            {name for name, _ in starts},
            self.adoption.release if self.adoption else None,
            has_changes=bool(starts or removals or decided.images.changed or self._files.withdraws_files),
        )
        unusual = [
            found
            for host, shipment in self.packer.shipments.items()
            for found in list_host_files(host, shipment, self.files[host].actions)
        ]
        touched = {pair for pair, why in starts.items() if why != UNCONFIRMED}.difference(
            self._starter.spared
        )
        updated = {name for name, host in touched if states[host].runs(name)}
        strategies = self._list_strategies(updated)
        doubts = self._addresses.list_doubts(demands := self._updates.list_demands())
        doubted = {doubt.network for doubt in doubts}
        checks = Stage("checks", (*self._files.plan_checks(), *self._moves.plan_room_checks()))
        renewed = {pair: why for pair, why in starts.items() if pair in touched}
        proxy_checks = plan_proxy_checks(self.packer, self._finder, renewed)
        ahead = Stage("files", tuple(self._start_files.copy_ahead()))
        records = make_plan(*self._plan_records(placement), ahead, self._plan_first_waits())
        order = HoldOrder((), decided.intent.drain, self._addresses.scope)
        holds = HoldPlanner(states, placement, starts, self._spared, order, self.writers)
        moves = self._moves.plan_stages(decided.stopping, self._files.exclude_services)
        data_stages = DataStages(*holds.add_holds(moves))
        rollout = make_plan(*holds.add_holds(self._plan_rollout(placement)), end)
        waits = [step for step in (*records.steps, *rollout.steps) if isinstance(step, AwaitMembers)]
        return ProjectPlan(
            bundle=bundle,
            places=decided.places,
            is_spread=decided.intent.spreads,
            empty_hosts=find_empty_hosts(decided),
            # The long copy precedes all records, so that its interruption leaves nothing half done.
            preparation=make_plan(
                checks, *self._moves.plan_first_copies(), begin, *decided.images.stages, proxy_checks
            ),
            records=records,
            data_stages=data_stages,
            rollout=rollout,
            is_joint=self.convoy.is_joint,
            adoption=self.adoption,
            members=decided.members,
            detours=foresee_detours(decided, placement),
            holds=foresee_holds(states, placement, holds.stops, decided.intent.away),
            sets=self._sets,
            in_turns={name for name in strategies if self._updates.stops_in_turns(name)},
            endangered={*list_vacated(decided), *filter(self._may_be_replaced, touched)},
            rereading={name for names in self._files.affected.values() for name in names},
            new_images=find_new_images(decided, {name for name, _ in touched}),
            guesses=self._list_guesses(),
            notes=[
                *self._list_notes(placement),
                *describe_risks(self._sets, waits),
                *describe_shifting_ports(bundle, updated),
                *dict.fromkeys(doubt.note for doubt in doubts),
                *describe_host_files(unusual),
            ],
            containers=foresee_containers(bundle, decided.hosts),
            moving=data.moving,
            moves=data.moves,
            files=unusual,
            variables=find_changed_variables(bundle, states, self._finder.skips_job),
            attachments=find_changed_attachments(
                bundle, states, self.packer.shipments, {h: found.actions for h, found in self.files.items()}
            ),
            last_deployed=find_last_deployment(states),
            images=decided.images,
            warnings=[
                *find_broken_expectations(bundle, decided.hosts, decided.kept_data),
                *find_proxied_calls(bundle, states, self._starts),
            ],
            states=states,
            strategies=strategies,
            unfollowed={name for name in updated if doubted.intersection(bundle.services[name].networks)},
            demands=demands,
            started={name for name, _ in starts},
            reasons=starts,
            changes_data=bool(data.renewals or {name for _, name in data.replaced} - data.moving.keys()),
            lost_hosts=list_lost_hosts(placement),
            outcomes=list_outcomes(
                bundle,
                states,
                starts,
                (build.service for builds in decided.images.builds.values() for build in builds),
                (name for step in removals for name in step.services),
            ),
        )

    def _may_be_replaced(self, start: tuple[str, str]) -> bool:
        """Return whether a service that runs on a host may get new containers for a reason of ours."""
        name, host = start
        is_outdated = self._starts[start] not in (NOT_READY, OTHER_SHARE)
        return is_outdated and self.decided.states[host].runs(name) and self._finder.keeps_version(name, host)

    def _list_strategies(self, updated: Collection[str]) -> dict[str, Strategy]:
        """Return how the ``updated`` services are replaced, and those that stop first for another host."""
        bundle, states = self.decided.bundle, self.decided.states
        moved = {name: choose_move_strategy(bundle, states, name) for name, _ in self._removals.handovers}
        return {name: found for name, found in self._updates.strategies.items() if name in updated} | moved

    @cached_property
    def _deployed(self) -> Deployment:
        """Who has deployed what runs afterwards. A kept release stays that of its deployer."""
        intent, last = self.decided.intent, find_last_deployment(self.decided.states)
        if intent.target and last:
            return last
        return Deployment(time=intent.time, who=intent.who, folder=self.decided.bundle.path)

    @cached_property
    def _files(self) -> FilePlanner:
        return FilePlanner(self.decided, self.packer, self.files)

    @cached_property
    def _start_files(self) -> FilePlanner:
        """It sends ahead the files of the services that stop on one host before they start on another."""
        first = (*self._removals.early, *self._removals.handed_over)
        stopping = {*self.decided.data.moving, *(n for step in first if step.running for n in step.services)}
        arrivals = group_by_key((host, name) for name, host in self._starts if name in stopping)
        ahead = {host: self._files.list_unseen(host, names) for host, names in arrivals.items()}
        return replace(self._files, ahead=ahead)

    @cached_property
    def _finder(self) -> StartFinder:
        return StartFinder(self.decided)

    @cached_property
    def _updates(self) -> UpdatePlanner:
        return UpdatePlanner(self.decided, self._starts, self._sets)

    @cached_property
    def _starter(self) -> StartPlanner:
        return StartPlanner(
            decided=self.decided,
            starts=self._starts,
            finder=self._finder,
            updates=self._updates,
            files=self._start_files,
            deployed=self._deployed,
            addresses=self._addresses.scope,
            spared=self._spared,
            handovers=self._removals.handovers,
        )

    @cached_property
    def _moves(self) -> MovePlanner:
        return MovePlanner(
            self.decided.bundle, self.decided.states, self.decided.data, self.convoy, self.landings
        )

    def _list_guesses(self) -> dict[str, Guess]:
        """Return the guesses at the images of the services with data, and of those that come to several
        hosts, where a VOLUME would make separate copies."""
        decided, guesses = self.decided, {}
        bundle, images, outlook = decided.bundle, decided.images, decided.around.outlook
        placed = find_placement(decided.states)["services"]
        spreading = {
            name: find_image_volumes(decided.states, bundle.services[name].image) or ()
            for name, hosts in decided.hosts.items()
            if hosts[1:] and {*hosts} - {*placed.get(name, ())} and name not in outlook.keepers
        }
        assumed = outlook.volumes
        for name in {*outlook.keepers, *spreading} - decided.intent.volumes.keys():
            for host in decided.hosts[name][:1] if name not in images.missing else ():
                image = images.get_image(bundle, host, name)
                is_copied = (host, image) in images.expected and name in assumed
                if (host, image) in images.changed and not is_copied:
                    guesses[name] = Guess(host, image, assumed.get(name, spreading.get(name)))
        return guesses

    @cached_property
    def _addresses(self) -> AddressPlanner:
        return AddressPlanner(self.decided)

    @cached_property
    def _starts(self) -> Starts:
        return self._finder.find_starts(self._files.affected)

    @cached_property
    def _starting_hosts(self) -> list[str]:
        return list(dict.fromkeys(host for _, host in self._starts))

    @cached_property
    def _spared(self) -> Collection[tuple[str, str]]:
        return self.adoption.spared if self.adoption else ()

    @cached_property
    def _removals(self) -> Removals:
        return plan_removals(self.decided, self._starts)

    @cached_property
    def _port_stops(self) -> list[StopServices]:
        return self._clear_obstacles(self._removals.early)

    @cached_property
    def _sets(self) -> list[SetChange]:
        first = (*self._removals.early, *self._port_stops)
        leaving = {(name, step.host) for step in first for name in step.services}
        leaving.update((name, host) for host, name in self.decided.removed)
        return list_set_changes(self.decided, self._placement, self._starts, leaving, self._spared)

    def _plan_first_waits(self) -> Stage:
        """Return the stage before members stop for a move, or for anything else that precedes the starts."""
        waits = (wait for found in self._sets if found.leaving for wait in found.plan_wait(found.leaving, ()))
        return Stage("members", tuple(waits))

    def _plan_clean_up(self, late: Sequence[RemoveServices]) -> Iterator[Stage]:
        """Yield the stages that remove what is left over, and of each set one member at a time."""
        others = [*late]
        for found in self._sets:
            for step in (step for step in late if {*step.services} <= {*found.services}):
                members = [(name, step.host) for name in step.services]
                yield Stage("members", tuple(found.plan_wait(members, self._starts.keys())))
                yield Stage("clean-up", (step,))
                found = replace(found, well=[member for member in found.well if member not in members])
                others.remove(step)
        yield Stage("clean-up", (*others, *self._files.plan_cleanup(self._starts)))

    @cached_property
    def _placement(self) -> Placement:
        decided = self.decided
        unstarted = {
            name
            for name, hosts in decided.hosts.items()
            for host in hosts
            if self._finder.skips_job(name, host) and not decided.states[host].list_containers(name)
        }
        return make_placement(decided, unstarted)

    def _plan_records(self, placement: Placement) -> Iterator[Stage]:
        decided, started = self.decided, self._finder.started
        yield from plan_records(
            decided.bundle, decided.states, placement, decided.data, decided.images.tags, started
        )
        yield from self._addresses.plan_first_stage()

    def _plan_rollout(self, placement: Placement) -> Iterator[Stage]:
        decided, starting, removals = self.decided, self._starting_hosts, self._removals
        early, late = (*removals.early, *self._port_stops), removals.late
        bundle, states, data = decided.bundle, decided.states, decided.data
        yield Stage("removal", (*settle_updates(decided), *early, *plan_hook_readings(decided, removals)))
        yield Stage("files", tuple(self._files.copy_compose_files()))
        yield Stage("restore", tuple(self._restore_backup()))
        yield from self._starter.plan_stages()
        yield self._starter.plan_creations()
        yield Stage("jobs", tuple(self._files.copy_job_files(self._starts)))
        yield from self._plan_clean_up(late)
        was_cut_off = any(state.record["journal"] for state in states.values())
        if self._starts or early or late or was_cut_off or self._addresses.is_outdated_by(placement):
            yield from self._addresses.plan_last_stage()
        yield from plan_settlement(bundle, placement, data, starting, next(iter(starting or states)))

    def _list_notes(self, placement: Placement) -> Iterator[str]:
        decided = self.decided
        bundle, states = decided.bundle, decided.states
        if not decided.intent.has_deployed_work:
            yield from describe_other_deployer(bundle.name, find_last_deployment(states), self._deployed)
        yield from bundle.notes
        yield from describe_placement(decided)
        yield from describe_differences(bundle, decided.hosts)
        yield from describe_moved_ports(bundle, states, decided.hosts, decided.around.addresses)
        yield from self._addresses.describe_moving_members()
        yield from decided.data.notes
        yield from self.convoy.notes
        yield from dict.fromkeys(decided.images.notes)
        for host, name in list_unplaced(decided):
            if name not in bundle.services and name not in decided.dropped:
                yield f"{name} on {host} is no active service: --remove-orphans removes it"
        if adopted := sorted({host for (_, host), reason in self._starts.items() if reason == ADOPTED}):
            is_mounted = any(get_relocated_paths(states[host].record).keys() - {"~"} for host in adopted)
            yield (
                f"from now on, use Compose in {self.packer.shipments[adopted[0]].folder} on "
                f"{', '.join(adopted)}. In the former folder it would start all services"
            ) + ". Keep that folder: it is still mounted" * is_mounted
        yield from describe_containers(states, self._starts)
        yield from describe_abandonment(find_placement(states), placement, decided.intent.away)

    def _restore_backup(self) -> Iterator[Step]:
        decided = self.decided
        if restore := decided.intent.restore:
            (host,) = decided.hosts[restore.service]
            yield from self._files.copy_mounted_files(host, [restore.service])
            yield RestoreBackup(
                host,
                "nobody may write before that",
                decided.bundle.remote,
                service=restore.service,
                backup=restore.backup,
                command=restore.command,
                keys=decided.data.list_keys(restore.service),
                skips_check=restore.skips_check,
                seconds=decided.intent.seconds,
            )

    def _clear_obstacles(self, removals: Sequence[RemoveServices]) -> list[StopServices]:
        """Return the stops that free ports for other services. Raises `Refused` for all other obstacles."""
        decided, why = self.decided, "another service gets its port"
        leaving = decided.removed | {(step.host, name) for step in removals for name in step.services}
        starting = [*((host, name) for name, host in self._starts), *self._finder.list_created()]
        finder = ObstacleFinder(
            decided.bundle,
            decided.states,
            starting,
            leaving,
            decided.around.neighbours,
            is_drain=decided.intent.cause.kind == DRAIN,
        )
        refusals: list[Refused] = []
        with collect_refusals(refusals):
            decided.images.require_images({name for _, name in starting})
        raise_refusals([*refusals, *finder.list_refusals(decided.data, self.convoy.arriving)])
        return [
            StopServices(host, why, decided.bundle.remote, names, decided.states[host].list_running(names))
            for host, names in group_by_key(finder.list_yielding()).items()
        ]
