"""Decides which proxies test their new settings before a run changes anything. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from overweave.agent.project.one_offs.proxy_settings import ProxyOrder
from overweave.inventory.compose.normalize import index_settings, is_true
from overweave.projects.reading.model import Service
from overweave.projects.shipping.shipment import contains_path
from overweave.projects.steps.proxy_settings import CheckProxySettings
from overweave.remote.steps import Stage

from .decisions import Decisions
from .packing import Packer
from .staging import describe_staging
from .starts import ADOPTED, OTHER_FILES, OTHER_SETTINGS, StartFinder, Starts


def plan_proxy_checks(packer: Packer, finder: StartFinder, starts: Starts) -> Stage:
    """Return the stage in which each running proxy that gets other settings, files or another image tests
    these, on one of its hosts. A kept release has had its test, and the way back to it is urgent."""
    decided = packer.decisions
    programs = {name: program for state in decided.states.values() for name, program in state.proxies.items()}
    hosts: dict[str, str] = {}
    for (name, host), why in starts.items():
        is_changed = why in (OTHER_SETTINGS, OTHER_FILES, ADOPTED) or not finder.keeps_version(name, host)
        if name in programs and is_changed and (name not in hosts or name in decided.states[host].proxies):
            hosts[name] = host
    if decided.intent.target or decided.intent.watch == 0:
        hosts = {}
    steps = (_plan_check(packer, name, host, programs[name], starts) for name, host in hosts.items())
    return Stage("proxies", tuple(steps))


def _plan_check(packer: Packer, name: str, host: str, program: str, starts: Starts) -> CheckProxySettings:
    decided, shipment = packer.decisions, packer.shipments[host]
    bundle, starting = decided.bundle, {other for other, _ in starts}
    is_alone = not decided.around.neighbours
    staging = describe_staging(decided, shipment, name, host)
    staging["mounts"] = [mount | {"is_writable": False} for mount in staging["mounts"]]
    order = ProxyOrder(
        service=name,
        program=program,
        image=decided.images.get_image(bundle, host, name),
        coming=sorted({found for other in starting for found in _list_names(other, bundle.services[other])}),
        knows_names=is_alone,
        knows_files=is_alone and not _may_get_other_data(decided, name, starting),
    )
    files = {staging["top"] + path: file for path, file in shipment.files.items()}
    return CheckProxySettings(host, "a mistake must not stop it", bundle.remote, order, staging, files)


def _may_get_other_data(decided: Decisions, name: str, starting: Collection[str]) -> bool:
    """Return whether the run moves data, or starts another service that can write to a service's mounts."""
    services = decided.bundle.services
    others = [services[other] for other in starting if other != name]
    writable = [
        m for other in others for m in other.mounts.values() if not is_true(m.written.get("read_only"))
    ]
    return bool(decided.data.moves or decided.data.renewals) or any(
        own.key == other.key
        or (
            own.path
            and other.path
            and (contains_path(own.path, other.path) or contains_path(other.path, own.path))
        )
        for own in services[name].mounts.values()
        for other in writable
    )


def _list_names(name: str, service: Service) -> Iterator[str]:
    """Yield the names by which others can call a service."""
    yield from filter(None, (name, service.container_name))
    for body in (definition.body for definition in service.body["definitions"]):
        yield from (str(body[key]) for key in ("hostname",) if body.get(key))
        for settings in index_settings(body.get("networks")).values():
            yield from index_settings(index_settings(settings).get("aliases"))
