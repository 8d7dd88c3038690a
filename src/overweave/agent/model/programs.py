"""The one list of the programs that Overweave knows: proxies, and those that look for containers."""

from __future__ import annotations

from typing import NamedTuple

TRAEFIK, CADDY, NGINX_PROXY = "traefik", "caddy-docker-proxy", "nginx-proxy"


class Program(NamedTuple):
    """A program, by the ``name`` of its image.

    - ``processes``: if it is a proxy, the kernel's names for its processes.
    - ``prefix``: how the labels begin by which it finds containers, if it does.
    - ``variables``: those by which it finds them.
    """

    name: str
    processes: tuple[str, ...] = ()
    prefix: str = ""
    variables: tuple[str, ...] = ()


PROGRAMS = (
    Program(TRAEFIK, ("traefik",), prefix="traefik."),
    Program(CADDY, ("caddy",), prefix="caddy"),
    Program(NGINX_PROXY, ("nginx",), variables=("VIRTUAL_HOST", "VIRTUAL_HOST_MULTIPORTS")),
    Program("prometheus", prefix="prometheus"),
    Program("nginx", ("nginx", "nginx-debug")),
    Program("httpd", ("apache2", "httpd", "httpd.event", "httpd.worker", "httpd.prefork")),
    Program("varnish", ("varnishd",)),
    *(
        Program(name, (name,))
        for name in ("openresty", "angie", "haproxy", "lighttpd", "caddy", "envoy", "cloudflared")
    ),
)
PROXY_PROCESSES = {name for program in PROGRAMS for name in program.processes}
ROUTERS = {p.name: p for p in PROGRAMS if p.processes and (p.prefix or p.variables)}
"""The proxies that find their services by themselves."""
LABEL_PREFIXES = {program.name: program.prefix for program in PROGRAMS if program.prefix}
ROUTE_PREFIXES = tuple(program.prefix for program in ROUTERS.values() if program.prefix)
