"""Reads the host names that a service asks a proxy for. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from overweave.agent.model.programs import CADDY, NGINX_PROXY, TRAEFIK
from overweave.agent.model.visits import Route

from .traefik_rules import find_targets

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

MAX_ROUTES, MAX_RULE_LENGTH = 20, 4096
"""For each service."""
HOST_NAME = re.compile(r"[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9_])?")
PATH = re.compile(r"/[\w./~%@:+=,-]{0,200}", re.ASCII)
ROUTER_RULE = re.compile(r"traefik\.http\.routers\.[^.]+\.rule")
CADDY_SITE = re.compile(r"caddy(_\d+)?")


def list_routes(
    labels: Mapping[str, str], variables: Mapping[str, str], networks: Sequence[str]
) -> list[Route]:
    """Return the routes in a service's labels and environment, without those that have patterns."""
    found = (*_iter_traefik_routes(labels), *_iter_caddy_routes(labels), *_iter_nginx_routes(variables))
    routes = (route._replace(name=route.name.lower()) for route in found if PATH.fullmatch(route.path))
    usable = {r for r in routes if HOST_NAME.fullmatch(r.name) or (not r.name and r.path != "/")}
    return [route._replace(networks=sorted(networks)) for route in sorted(usable)[:MAX_ROUTES]]


def _iter_traefik_routes(labels: Mapping[str, str]) -> Iterator[Route]:
    settings = {key.lower(): value for key, value in labels.items()}
    if settings.get("traefik.enable", "").lower() == "false":
        return
    for rule in (value for key, value in settings.items() if ROUTER_RULE.fullmatch(key)):
        yield from (Route(TRAEFIK, *target) for target in find_targets(rule[:MAX_RULE_LENGTH], MAX_ROUTES))


def _iter_caddy_routes(labels: Mapping[str, str]) -> Iterator[Route]:
    for addresses in (value for key, value in labels.items() if CADDY_SITE.fullmatch(key)):
        for address in addresses[:MAX_RULE_LENGTH].replace(",", " ").split():
            yield Route(CADDY, re.split("[:/]", address.rpartition("://")[2])[0])


def _iter_nginx_routes(variables: Mapping[str, str]) -> Iterator[Route]:
    for name in filter(None, variables.get("VIRTUAL_HOST", "")[:MAX_RULE_LENGTH].split(",")):
        yield Route(NGINX_PROXY, name.strip(), variables.get("VIRTUAL_PATH") or "/")
