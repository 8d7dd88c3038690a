"""Chooses the host that builds a project's images. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from overweave.projects.reading.kept_data import find_kept_data
from overweave.projects.reading.model import Build, Bundle
from overweave.projects.survey.facts import States

from .needs import Need


def choose_builders(
    bundle: Bundle,
    states: States,
    places: Mapping[str, Sequence[str]],
    needs: Sequence[Need],
    named: Sequence[str],
    can_build: Callable[[str, Iterable[Build]], bool],
) -> dict[str, str]:
    """Return a host for each architecture of the ``needs`` for built images.

    That is one of those that the user has ``named``, if it is at hand. Otherwise it is a host of the project,
    since no other has been trusted with its files. A build takes all the memory and disk that it can get, so
    it keeps away from data. After that, the host that has the cache is best, and then the one that saves
    most copies.
    """
    placed = {**_list_unselected_places(bundle, states), **places}
    with_data, with_database = _list_hosts_with_data(bundle, states, placed)
    uses = Counter(host for need in needs for host in need.hosts)
    own = dict.fromkeys((*uses, *(host for hosts in placed.values() for host in hosts)))

    def rank_host(host: str) -> tuple[int, ...]:
        return (
            can_build(host, bundle.builds.values()),
            host not in with_database,
            host not in with_data,
            bool(states[host].record["bases"]),
            uses[host],
        )

    builders = {}
    for machine in {need.machine for need in needs}:
        alike = {host for host, state in states.items() if state.machine == machine}
        chosen = [host for host in named if host in alike and not states[host].is_drained]
        builders[machine] = chosen[0] if chosen else max((h for h in own if h in alike), key=rank_host)
    return builders


def _list_unselected_places(bundle: Bundle, states: States) -> dict[str, list[str]]:
    """Return the hosts of the services that the run leaves alone, so that `up web` builds where `up` does."""
    return {
        name: [host for host, state in states.items() if state.list_containers(name)]
        for name in bundle.unselected
    }


def _list_hosts_with_data(
    bundle: Bundle, states: States, placed: Mapping[str, Sequence[str]]
) -> tuple[Collection[str], Collection[str]]:
    """Return the hosts of the services with data, and of those among them that others depend on."""
    writers = find_kept_data(states, bundle).keys()
    needed = {name for name, _ in bundle.needs} | {*bundle.unselected}
    return (
        {host for name in writers for host in placed.get(name, ())},
        {host for name in writers & needed for host in placed.get(name, ())},
    )
