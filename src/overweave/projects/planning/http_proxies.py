"""Warns where a host's settings of Docker send a service's calls to an HTTP proxy. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from overweave.core.findings import Finding, warning
from overweave.core.grouping import group_by_key
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import Bundle
from overweave.projects.survey.facts import States

OWN_SETTINGS = {"http_proxy", "no_proxy"}


def find_proxied_calls(
    bundle: Bundle, states: States, starting: Iterable[tuple[str, str]]
) -> Iterator[Finding]:
    """Warn of each host that would give a proxy to the ``starting`` pairs of a service and a host, without
    exempting the services that they can call."""
    for host, names in group_by_key((host, name) for name, host in starting).items():
        exemptions = states[host].proxy_exemptions
        if exemptions is None:
            continue
        proxied = {name: _list_proxied(bundle, name, exemptions) for name in sorted(names)}
        if callers := [name for name, called in proxied.items() if called]:
            missing = sorted(set().union(*proxied.values()))
            yield warning(
                "placement.http-proxy",
                f"root's ~/.docker/config.json gives {join_first_items(callers, 5)} an HTTP proxy, also for "
                f"calls of {join_first_items(missing, 5)}",
                matters="the proxy does not know the services' names, so those calls fail",
                fix=f"add `{','.join(missing)}` to `noProxy` there, and then run `overweave up "
                f"--force-recreate {' '.join(callers)}`",
                host=host,
            )


def _list_proxied(bundle: Bundle, name: str, exemptions: Sequence[str]) -> set[str]:
    """Return the services that one would call through the proxy. Its own variables outrank the host's."""
    service = bundle.services[name]
    exempt = {entry.lower().partition(":")[0] for entry in exemptions}
    if "*" in exempt or OWN_SETTINGS.intersection(map(str.lower, service.environment)):
        return set()
    return {
        other
        for other, called in bundle.services.items()
        if other != name and other.lower() not in exempt and {*called.networks} & {*service.networks}
    }
