"""Plans the stages that start services, turn by turn, and wait for them. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cached_property

from overweave.agent.model.placement import Deployment
from overweave.agent.model.releases import UNDO
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.services.keeping import KeepingOrder
from overweave.core.grouping import group_by_key
from overweave.projects.addresses.decisions import AddressScope
from overweave.projects.addresses.holding import split_into_batches
from overweave.projects.reading.model import HEALTH_CONDITION, JOB_CONDITION
from overweave.projects.reading.updates import START_FIRST
from overweave.projects.steps.members import Member
from overweave.projects.steps.services import (
    AwaitServices,
    CreateServices,
    Lookout,
    Pause,
    RevisitServices,
    StartServices,
    StopUnlessChanged,
    list_container_ids,
    list_copied,
)
from overweave.remote.steps import Stage, Step

from .decisions import Decisions
from .files import FilePlanner
from .mending import UNCONFIRMED
from .outcomes import find_new_images
from .removals import Handovers
from .starts import StartFinder, Starts
from .turns import Turn, list_turns, list_waves
from .updates import UpdatePlanner


class StartPlanner:
    """The containers of each service and host in ``spared`` are adopted as they are."""

    def __init__(
        self,
        decided: Decisions,
        starts: Starts,
        finder: StartFinder,
        updates: UpdatePlanner,
        files: FilePlanner,
        deployed: Deployment,
        addresses: AddressScope,
        spared: Collection[tuple[str, str]],
        handovers: Handovers,
    ) -> None:
        self.decided = decided
        self.starts = starts
        self.finder = finder
        self.updates = updates
        self.files = files
        self.deployed = deployed
        self.addresses = addresses
        self.spared = spared
        self.handovers = handovers
        self.bundle = decided.bundle
        self.states = decided.states
        self.hosts = decided.hosts
        self.data = decided.data
        self.removed = decided.removed
        self.intent = decided.intent

    def plan_stages(self) -> Iterator[Stage]:
        """Yield a stage for each turn, and those between the turns and after them."""
        sets = self.updates.sets
        done: set[tuple[str, str]] = set()
        for wave in list_waves(self.decided, self.starts, sets):
            turns = list_turns(self.decided, sets, wave)
            for turn in turns:
                own = {(name, host) for host, name in turn.pairs}
                if turn.number:
                    yield self._plan_delay(turn)
                for found in sets:
                    if stopping := [member for member in found.stopping if member in own]:
                        yield Stage("members", tuple(found.plan_wait(stopping, done)))
                if turn.number:
                    next_host, _ = turn.pairs[0]
                    yield from self._revisit(turns[0].pairs, f"a crash must not reach {next_host}")
                pilots = self._list_pilots(own, done)
                done |= own
                yield Stage("stop", tuple(s for pair in sorted(own) for s in self.handovers.get(pair, ())))
                yield self._plan_turn(turn, self.starts.keys() - done, pilots)
            joining = ((host, name) for name, host in wave if (host, name) in self._newcomers)
            yield Stage("health", tuple(self._await(pair for pair in joining if pair in self._awaited)))
        pairs = [(host, name) for name, host in self.starts]
        yield Stage("health", tuple(self._await(pair for pair in pairs if pair not in self._awaited)))
        for found in sets:
            if found.takes_turns and found.needed[1:]:
                yield Stage("members", tuple(found.plan_wait((), done)))
        yield from self._revisit(pairs, "a release that has crashed does not count")

    def _list_pilots(self, turn: Collection[Member], done: Collection[Member]) -> list[Member]:
        """Return the members of a turn that are the first of their set to get a release, before another
        stops for it."""
        pilots: list[Member] = []
        for found in (found for found in self.updates.sets if found.takes_turns):
            renewed = {*found.starting, *found.stopping}
            if renewed.isdisjoint(done) and {*found.stopping}.difference(turn):
                pilots += renewed.intersection(turn)
        return pilots

    @cached_property
    def _newcomers(self) -> set[tuple[str, str]]:
        """The hosts and services that join a set. Nobody waits for them before their wave has ended."""
        sets = self.updates.sets
        return {(host, name) for found in sets for name, host in found.list_newcomers(self.starts)}

    @cached_property
    def _awaited(self) -> set[tuple[str, str]]:
        """The hosts and services that must be ready before their turn ends. A new one is awaited at the end,
        unless others wait for it: it may need a later one to be healthy. So is a set that does not serve."""
        needed = self.bundle.find_awaited(JOB_CONDITION, HEALTH_CONDITION)
        awaited = {(name, host) for name, host in self.starts if name in self.updates.strategies}
        for found in self.updates.sets:
            if found.takes_turns:
                awaited.difference_update(found.needed, found.list_newcomers(self.starts))
                awaited.update(found.starting, found.stopping)
            elif not found.is_serving and found.services[1:]:
                awaited -= {*found.needed}
        return {(host, name) for name, host in self.starts if (name, host) in awaited or name in needed}

    @cached_property
    def _lookout(self) -> Lookout:
        expectations = {name: self.updates.describe_later_expectation(name) for name, _ in self.starts}
        writers = self.decided.kept_data
        # Clients can do without one host of several.
        data_hosts = {host for name, host in self.starts if name in writers and not self.hosts[name][1:]}
        starts = group_by_key((host, name) for name, host in self.starts)
        return Lookout(self.bundle.remote, expectations, self.intent.seconds, starts, data_hosts)

    def _plan_turn(self, turn: Turn, later: Collection[tuple[str, str]], pilots: Collection[Member]) -> Stage:
        """Return the stage in which each host of a turn gets the mounted files, starts, and waits. The
        ``later`` services and hosts have yet to get their turns."""
        steps: list[Step] = []
        for host, names in group_by_key(turn.pairs).items():
            for batch in self._list_batches(host, names):
                steps += self._stop_compared(host, batch)
                steps += self.files.copy_mounted_files(host, batch)
                if due := [name for name in batch if self.starts[name, host] != UNCONFIRMED]:
                    steps.append(self._start(host, due, [name for name, at in later if at == host]))
        awaited = self._awaited - self._newcomers
        steps += self._await((pair for pair in turn.pairs if pair in awaited), pilots)
        return Stage(" + ".join(dict.fromkeys(name for _, name in turn.pairs)), tuple(steps))

    def _list_batches(self, host: str, names: Sequence[str]) -> list[list[str]]:
        """Return the groups in which a host starts the services of a turn, with only a few servers that stop
        first in each. Those may need a new service, so that comes first, and the rollouts come last."""
        members = {name for found in self.updates.sets for name in found.services}
        rolled = {name for name in names if self.updates.rolls(name, host)}
        stopping = [
            name
            for name in names
            if name in self.states[host].listening and name not in members | rolled
            if self.starts[name, host] != UNCONFIRMED and (name, host) not in self.spared
        ]
        batches = split_into_batches(stopping) or [()]
        numbers = {name: number for number, batch in enumerate(batches) for name in batch}
        numbers |= dict.fromkeys(rolled - members, len(batches) - 1)
        return [[name for name in names if numbers.get(name, 0) == number] for number in range(len(batches))]

    def _list_compared(self, names: Iterable[str]) -> list[str]:
        """Return the services that go back after a failure only if their data is unchanged."""
        return [
            n for n in names if n in self.decided.kept_data and not self.bundle.services[n].update.may_go_back
        ]

    def _stop_compared(self, host: str, names: Sequence[str]) -> Iterator[Step]:
        """Yield the step of an undo that comes before the former files return, which may be code."""
        affected = [name for name in self._list_compared(names) if name in self.files.affected[host]]
        if self.intent.cause.kind == UNDO and (running := self.states[host].list_running(affected)):
            yield StopUnlessChanged(
                host, "the former files may be code", self.bundle.remote, affected, running
            )

    def _plan_delay(self, turn: Turn) -> Stage:
        bundle = self.bundle
        pauses = (
            Pause(host, "its `update_config` has a delay", bundle.remote, delay)
            for host, names in group_by_key(turn.pairs).items()
            if (delay := max(bundle.services[name].update.delay for name in names))
        )
        return Stage("delay", tuple(pauses))

    def _revisit(self, pairs: Iterable[tuple[str, str]], why: str) -> Iterator[Stage]:
        """Yield the stage that looks at the new containers again. A first start has no release to return to,
        and is left to the final check."""
        hosts = [host for host, name in pairs if self.updates.choose_monitor(name) is not None]
        if hosts and self.updates.strategies:
            step = RevisitServices(hosts[0], why, self.bundle.remote, self._lookout)
            yield Stage("watch", (step,))

    def _start(self, host: str, names: list[str], later: Collection[str]) -> StartServices:
        bundle, services, local = self.bundle, self.bundle.services, self.decided.local[host]
        reached = set(names)
        for name in reversed(local):
            reached |= services[name].dependencies.keys() & local if name in reached else set()
        staying = [name for name in names if (host, name) not in self.removed]
        # An old Compose recreates a service when --no-deps comes or goes, so it gets that only where it would
        # else run a finished job again, start what the user has left out, or stop a member before its turn.
        idle = {*bundle.find_awaited(JOB_CONDITION), *self.intent.stopped, *later}
        no_deps = (
            not self.decided.around.has_old_compose(host)
            or bundle.unselected
            or idle & reached.difference(names)
        )
        images = {name: f"gets {new}" for name, (_, new) in find_new_images(self.decided, names).items()}
        return StartServices(
            host,
            "; ".join(f"{name} {images.get(name, self.starts[name, host])}" for name in names),
            bundle.remote,
            names,
            self.states[host].list_running(staying),
            digests=self._list_digests(names),
            follows={name: self.finder.list_followed(name, host) for name in names},
            inputs={name: services[name].input_arguments for name in names},
            forced=sorted({*names}.intersection(self.intent.forced)),
            rollouts=[
                self.updates.describe_rollout(name, host)
                for name in staying
                if self.updates.rolls(name, host)
            ],
            keeping=KeepingOrder(
                copied=list_copied(bundle),
                replicas={name: services[name].replicas for name in names},
                overlapping=[name for name in names if services[name].update.order == START_FIRST],
                returning=self._list_returning(host, names),
                compared=self._list_compared(names),
                is_undo=self.intent.cause.kind == UNDO,
            ),
            data=self.data.list_keys(*names),
            named=list(self.data.name_volumes(host, names)),
            deployed=self.deployed,
            no_deps=bool(no_deps),
            seconds=self.intent.seconds,
            addresses=self.addresses,
            lookout=self._lookout,
            spared=self.states[host].list_running(name for name in names if (name, host) in self.spared),
        )

    def _list_returning(self, host: str, names: list[str]) -> list[str]:
        """Return the services that come back to a host after its drain, or after a change that has failed."""
        return names if host in self.intent.reopened and not self.intent.restore else []

    def _await(self, pairs: Iterable[tuple[str, str]], pilots: Collection[Member] = ()) -> Iterator[Step]:
        for host, names in group_by_key(pairs).items():
            expectations = {name: self._describe_expectation(name, host) for name in names}
            monitors = {name: self._choose_monitor(name, is_pilot=(name, host) in pilots) for name in names}
            yield AwaitServices(
                host,
                "a failure stops the run",
                self.bundle.remote,
                expectations,
                self.intent.seconds,
                monitors={name: seconds for name, seconds in monitors.items() if seconds is not None},
                former=list_container_ids(self.states, [(host, name) for name in names]),
                rolled=[n for n in names if (host, n) not in self.removed and self.updates.rolls(n, host)],
                lookout=self._lookout,
                addresses=self.addresses
                if any(self._has_other_containers(name, host) for name in names)
                else None,
            )

    def _describe_expectation(self, name: str, host: str) -> Expectation:
        expectation = self.updates.describe_expectation(name)
        return expectation._replace(may_crash=True) if (host, name) in self._newcomers else expectation

    def _choose_monitor(self, name: str, *, is_pilot: bool) -> float | None:
        """Return for how long a host's new containers are watched. A first replica is seen until Docker's
        check and for a drain after it. A first member gets two drains, since no predecessor stands by."""
        seconds = self.updates.choose_monitor(name)
        if seconds is None or not is_pilot or self.intent.watch or self.intent.target:
            return seconds
        return max(seconds, 2 * self.intent.drain)

    def _has_other_containers(self, name: str, host: str) -> bool:
        """Return whether a service may serve elsewhere while a container of it starts on a host."""
        hosts = {*self.hosts[name], *(at for at, state in self.states.items() if state.runs(name))}
        return hosts != {host} or self.bundle.services[name].replicas > 1

    def plan_creations(self) -> Stage:
        """Return the stage that gives stopped services their containers."""
        steps: list[Step] = []
        for host, names in group_by_key(self.finder.list_created()).items():
            step = CreateServices(
                host,
                "a stopped service stays stopped",
                self.bundle.remote,
                self._list_digests(names),
                inputs={name: self.bundle.services[name].input_arguments for name in names},
                data=self.data.list_keys(*names),
                named=list(self.data.name_volumes(host, names)),
                returning=self._list_returning(host, names),
            )
            steps += (*self.files.copy_mounted_files(host, names), step)
        return Stage("stopped services", tuple(steps))

    def _list_digests(self, names: Iterable[str]) -> dict[str, tuple[str, str, dict[str, str]]]:
        services = self.bundle.services
        return {
            n: (services[n].settings, services[n].content, self.bundle.digest_variables(n)) for n in names
        }
