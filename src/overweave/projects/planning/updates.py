"""Decides how a host replaces a service's containers, and what is expected of the new ones. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from itertools import dropwhile

from overweave.agent.model.needs import AWAITED, JOB, SERVER
from overweave.agent.project.readiness.problems import Expectation
from overweave.agent.project.services.replacement import RolloutOrder
from overweave.projects.addresses.promises import Demand
from overweave.projects.reading.kept_data import list_own
from overweave.projects.reading.model import HEALTH_CONDITION, JOB_CONDITION

from .decisions import Decisions
from .member_names import MemberNames
from .members import SetChange, is_serving, may_serve
from .mending import UNCONFIRMED
from .starts import Starts
from .strategy import Strategy, choose_strategy
from .turns import assign_turns


class UpdatePlanner:
    """Answers for one service at a time. The answers depend on all the ``starts`` of the run."""

    def __init__(self, decided: Decisions, starts: Starts, sets: Sequence[SetChange]) -> None:
        self.decided = decided
        self.starts = starts
        self.sets = sets
        self.bundle = decided.bundle
        self.states = decided.states
        self.hosts = decided.hosts
        self.intent = decided.intent
        self._jobs = decided.bundle.find_awaited(JOB_CONDITION)

    @cached_property
    def strategies(self) -> dict[str, Strategy]:
        """That of each service which runs."""
        running = (name for name in self.hosts if any(state.runs(name) for state in self.states.values()))
        members = MemberNames(self.decided)
        return {
            n: choose_strategy(
                self.bundle, self.states, n, self.decided.kept_data, is_member=members.is_member(n)
            )
            for n in running
        }

    def rolls(self, name: str, host: str) -> bool:
        """Return whether a host replaces a service's containers in steps. Else Compose recreates them all."""
        state, replicas = self.states[host], self.bundle.services[name].replicas
        if not (state.runs(name) and replicas) or self.strategies[name].forbids_second:
            return False
        return self.strategies[name].starts_first or (replicas > 1 and bool(state.list_running([name])[1:]))

    def choose_parallelism(self, name: str) -> int:
        """Return how many of a service's containers are replaced at once; 0 for all. If none serves, each may
        need the others to be healthy."""
        if found := self._find_set(name):
            return 1 if found.is_serving else 0
        update = self.bundle.services[name].update
        is_of_use = any(may_serve(state, name) for state in self.states.values())
        # A range of ports may have no room for all successors.
        return update.parallelism if is_of_use or update.port_ranges else 0

    def stops_in_turns(self, name: str) -> bool:
        """Return whether some container of a service, or another member, runs while one is replaced."""
        found, replicas = self._find_set(name), self.bundle.services[name].replicas
        has_others = bool(found.needed[1:] if found else self.hosts[name][1:])
        can_roll = replicas > 1 and not self.strategies[name].forbids_second
        return (has_others or can_roll) and bool(self.choose_parallelism(name))

    def _find_set(self, name: str) -> SetChange | None:
        return next((found for found in self.sets if name in found.services), None)

    def _list_steady_fellows(self, name: str) -> Sequence[str]:
        """Return the services of a member's set if they are all healthy during its turn."""
        found = self._find_set(name)
        is_steady = found and found.is_serving and all(m in found.well or m[0] == name for m in found.needed)
        return found.services if found and is_steady else ()

    def describe_rollout(self, name: str, host: str) -> RolloutOrder:
        service, monitor = self.bundle.services[name], self.choose_monitor(name)
        hosts = [at for at in self.hosts[name] if (name, at) in self.starts]
        turns = assign_turns(self.decided, name, hosts)
        rolling = [turn for at, turn in turns.items() if self._replaces_in_steps(name, at)]
        is_first, expectation = turns[host] == 0, self.describe_expectation(name)
        # A trial must not keep the fix for a broken service waiting.
        has_trial = is_first and self.strategies[name].starts_first and is_serving(self.states[host], name)
        return {
            "service": name,
            "replicas": service.replicas,
            "starts_first": self.strategies[name].starts_first,
            "parallelism": self.choose_parallelism(name),
            "delay": service.update.delay,
            "drain": self.intent.drain,
            "leads_all_clients": self._leads_all_clients,
            # The run goes on after the failure of an optional service, so no turn proves anything.
            "has_pilots": expectation.is_optional or turns[host] <= min(rolling, default=0),
            "is_last": turns[host] >= max(rolling, default=0),
            "monitor": monitor,
            "trial": monitor if monitor and has_trial else 0,
            "has_hooks": service.update.has_stop_hooks,
            "expectation": expectation,
            "may_crash_later": self.describe_later_expectation(name).may_crash,
        }

    def _replaces_in_steps(self, name: str, host: str) -> bool:
        is_due = self.starts[name, host] != UNCONFIRMED and (host, name) not in self.decided.removed
        return is_due and self.rolls(name, host)

    @cached_property
    def _leads_all_clients(self) -> bool:
        """Whether no client is known that gets no translation, and so needs time to learn a new address."""
        return not (
            self.intent.away
            or any(state.addresses["unprotected"] for state in self.states.values())
            or any(service.is_in_host_network for service in self.bundle.services.values())
        )

    def choose_monitor(self, name: str) -> float | None:
        """Return for how long a service's new containers are watched; None if they get no second look."""
        if name in self._jobs or self.intent.watch == 0:
            return None
        # A kept release has had its watch, and the way back to it is urgent.
        return self.intent.watch or (0 if self.intent.target else self.bundle.services[name].update.monitor)

    def describe_expectation(self, name: str) -> Expectation:
        bundle, has_run = self.bundle, name in self.strategies
        role = SERVER if has_run or bundle.services[name].ports else ""
        role = (
            JOB if name in self._jobs else AWAITED if name in bundle.find_awaited(HEALTH_CONDITION) else role
        )
        # A service that has served is no less broken because others can do without it.
        has_served = any(is_serving(self.states[host], name) for host in self.states)
        is_optional = bundle.services[name].update.failure_action == "continue" or (
            name in bundle.find_optional() and not has_served
        )
        # Many services crash until their database is back.
        may_crash = not has_run or bool(self._restarted_writers - {name, *self._list_steady_fellows(name)})
        return Expectation(role, is_optional, may_crash)

    @cached_property
    def _restarted_writers(self) -> set[str]:
        return {name for name, _ in self.starts if list_own(self.decided.kept_data, name)} - self._jobs

    def describe_later_expectation(self, name: str) -> Expectation:
        """Return what to expect of a service once it was ready. It may crash when the run goes on to stop the
        only container of a server, which it may need without saying so."""
        expectation = self.describe_expectation(name)
        later = {
            other for wave in dropwhile(lambda wave: name not in wave, self.bundle.waves) for other in wave
        }
        may_lose_server = any(
            other in self.states[host].listening
            and name not in self.bundle.services[other].dependencies
            and not (self.rolls(other, host) or self.hosts[other][1:])
            for other, host in self.starts
            if other in later and other != name
        )
        may_lose_data = bool(self._restarted_writers - {name})
        return expectation._replace(may_crash=expectation.may_crash or may_lose_server or may_lose_data)

    def list_demands(self) -> list[Demand]:
        """Return how many addresses the services that start need at once."""
        demands: list[Demand] = []
        for name in {name for name, _ in self.starts} - self._jobs:
            service = self.bundle.services[name]
            for host in self.hosts[name] if not service.has_fixed_address else ():
                count = service.replicas
                if (
                    (name, host) in self.starts
                    and self.rolls(name, host)
                    and self.strategies[name].starts_first
                ):
                    count += min(self.choose_parallelism(name) or count, count)
                demands += (Demand(name, host, network, count) for network in service.networks)
        return demands
