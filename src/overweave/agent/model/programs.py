"""The one list of the programs that Overweave knows: proxies, and those that look for containers."""

from __future__ import annotations

from typing import NamedTuple

TRAEFIK, CADDY, NGINX_PROXY = "traefik", "caddy-docker-proxy", "nginx-proxy"


class Program(NamedTuple):
    """A program, by the ``name`` of its image.

    - ``processes``: if it is a proxy, the kernel's names for its processes.
    - ``prefix``: how the labels begin by which it finds containers, if it does.
    - ``variables``: those by which it finds them.
    - ``reload_signal``: makes its master start new workers, which look their servers up again. Caddy needs
      none: it asks for each connection.
    """

    name: str
    processes: tuple[str, ...] = ()
    prefix: str = ""
    variables: tuple[str, ...] = ()
    reload_signal: str = ""


PROGRAMS = (
    Program(TRAEFIK, ("traefik",), prefix="traefik."),
    Program(CADDY, ("caddy",), prefix="caddy"),
    Program(NGINX_PROXY, ("nginx",), variables=("VIRTUAL_HOST", "VIRTUAL_HOST_MULTIPORTS")),
    Program("acme-companion", variables=("LETSENCRYPT_HOST",)),
    Program("prometheus", prefix="prometheus"),
    Program("nginx", ("nginx", "nginx-debug"), reload_signal="HUP"),
    Program("openresty", ("openresty", "openresty-debug"), reload_signal="HUP"),
    Program("angie", ("angie",), reload_signal="HUP"),
    Program("haproxy", ("haproxy",), reload_signal="USR2"),
    Program(
        "httpd", ("apache2", "httpd", "httpd.event", "httpd.worker", "httpd.prefork"), reload_signal="USR1"
    ),
    Program("varnish", ("varnishd",)),
    *(Program(name, (name,)) for name in ("lighttpd", "caddy", "envoy", "cloudflared")),
)
PROXY_PROCESSES = {name for program in PROGRAMS for name in program.processes}
RELOAD_SIGNALS = {name: p.reload_signal for p in PROGRAMS if p.reload_signal for name in p.processes}
ROUTERS = {p.name: p for p in PROGRAMS if p.processes and (p.prefix or p.variables)}
"""The proxies that find their services by themselves."""
LABEL_PREFIXES = {program.name: program.prefix for program in PROGRAMS if program.prefix}
ROUTE_PREFIXES = tuple(program.prefix for program in ROUTERS.values() if program.prefix)
DISCOVERY_VARIABLES = tuple(name for program in PROGRAMS for name in program.variables)
UNLISTED_LABELS = {"traefik.enable": "false"}
"""Without these, Traefik may route to any container, by default or by the labels of its image."""
