"""Numbers the members of a service on several hosts, and decides which get their names in a run. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count

from overweave.agent.model.members import find_set, format_member_name, list_member_numbers
from overweave.agent.model.placement import ADOPTED_SETTINGS, keeps_data
from overweave.projects.reading.kept_data import list_own
from overweave.projects.survey.facts import find_placement

from .decisions import Decisions


class MemberNames:
    """``numbers`` and ``named`` are the new `Placement.member_numbers` and `Placement.named_members`."""

    def __init__(self, decided: Decisions) -> None:
        self._decided = decided
        self._last = last = find_placement(decided.states)
        placed = {name: sorted([*own, *decided.kept.get(name, ())]) for name, own in decided.hosts.items()}
        untouched = last["services"].keys() - {*placed, *decided.dropped}
        self.numbers = {name: own for name, own in last["member_numbers"].items() if name in untouched}
        self.named = {name: own for name, own in last["named_members"].items() if name in untouched}
        for name, hosts in placed.items():
            if self._is_numbered(name, hosts):
                self.numbers[name] = self._assign_numbers(name, hosts)
                # A lost host may return with its container.
                self.named[name] = sorted(host for host in self.numbers[name] if self._gets_name(name, host))

    def list_names(self, host: str) -> dict[str, str]:
        """Return the names of a host's members, by service."""
        named = (service for service, hosts in self.named.items() if host in hosts)
        return {service: format_member_name(service, self.numbers[service][host]) for service in named}

    def is_member(self, name: str) -> bool:
        """Return what `has_members` will say of a service."""
        return name in self.numbers or bool(find_set(self._decided.members, name))

    def _is_numbered(self, name: str, hosts: Sequence[str]) -> bool:
        """Return whether a service has several members, or is the last of several."""
        decided, last = self._decided, self._last
        is_in_set = bool(find_set(decided.members, name))
        if hosts[1:]:
            return is_in_set
        had_several = bool(find_set(last["members"], name) and last["services"].get(name, [])[1:])
        has_data = any(data.is_wanted and not data.is_shared for data in list_own(decided.kept_data, name))
        stays_member = is_in_set or (has_data and name not in decided.listed_members.exceptions)
        return stays_member and (had_several or name in last["member_numbers"])

    def _assign_numbers(self, name: str, hosts: Sequence[str]) -> dict[str, int]:
        """Return a number for each host. One that the service has left keeps its own, for a return."""
        decided, last = self._decided, self._last
        numbers, before = dict(list_member_numbers(last, name)), last["services"].get(name, [])
        staying = [host for host in hosts if host in before and host in numbers]
        leaving = [host for host in before if host not in hosts and host in numbers]
        taken = {numbers[host] for host in staying}
        if not keeps_data(last, name):
            # Only a lost host with data is shut out. Any other may return with its member.
            lost = {*last["abandoned"].get(name, ()), *leaving} - {*hosts, *decided.states}
            taken.update(numbers[host] for host in lost & numbers.keys())
        source, target = decided.data.moving.get(name, ("", ""))
        arriving = [host for host in hosts if host not in staying]
        for host in sorted(arriving, key=lambda host: (host != target, host not in numbers)):
            origins = [*[source] * (host == target), host, *leaving]
            free = (numbers[at] for at in origins if at in numbers and numbers[at] not in taken)
            numbers[host] = next(free, 0) or next(number for number in count(1) if number not in taken)
            taken.add(numbers[host])
        return numbers

    def _gets_name(self, name: str, host: str) -> bool:
        """Return whether a member has its name afterwards. Compose recreates a container that gets one, so an
        older member waits until it is replaced anyway."""
        decided = self._decided
        own_name = format_member_name(name, self.numbers[name][host])
        if decided.bundle.services[name].replicas > 1 or own_name in decided.bundle.services:
            return False
        if host in self._last["named_members"].get(name, ()):
            return True
        return host in decided.hosts[name] and self._gets_new_container(name, host)

    def _gets_new_container(self, name: str, host: str) -> bool:
        """Return whether it is certain that Compose creates a container of a service on a host."""
        decided, state = self._decided, self._decided.states[host]
        service, last = decided.bundle.services[name], state.record["started"].get(name)
        if service.settings.startswith(ADOPTED_SETTINGS):
            return False
        containers = state.list_containers(name)
        if not containers or (host, name) in decided.removed or name in decided.intent.forced:
            return True
        if not last or last["settings"].startswith(ADOPTED_SETTINGS):
            return False
        image = decided.images.expected.get((host, decided.images.get_image(decided.bundle, host, name)))
        has_other_image = image and all(c.image_content not in ("", image) for c in containers)
        return bool(has_other_image) or (last["settings"], last["content"]) != (
            service.settings,
            service.content,
        )
