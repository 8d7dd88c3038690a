"""Compares the containers that plain Compose has started with the user's files, before anything changes."""

from __future__ import annotations

import hashlib
import secrets
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from overweave.agent.model.comparison import MISSING, NETWORK, Difference, compare_container
from overweave.agent.model.shapes import Shape, read_container, read_definition
from overweave.agent.model.shipping import find_affected
from overweave.agent.project.adoption.requests import foresee_recreations, inspect_containers, read_host_files
from overweave.core.grouping import group_by_key
from overweave.core.printable import to_safe_line
from overweave.core.protocols import Activity
from overweave.fleet.session import Session
from overweave.inventory.compose.normalize import index_settings
from overweave.inventory.compose.text import ComposeError
from overweave.projects.adoption.definitions import Adoptee
from overweave.projects.adoption.host_files import (
    ORIGIN_LABEL,
    Origin,
    OriginFile,
    read_origin,
    read_origin_files,
)
from overweave.projects.adoption.model import Adoption, HostOnlyFile, Pair
from overweave.projects.adoption.release import describe_release
from overweave.projects.adoption.wanted import describe_wanted, guess_program
from overweave.projects.hosts.compose_program import MIN_VERSION, gather_compose
from overweave.projects.planning.files import FileChanges
from overweave.projects.planning.intent import Intent
from overweave.projects.planning.packing import Guests, Packer
from overweave.projects.planning.starts import awaits_adoption
from overweave.projects.reading.model import ADOPTED_FILE, OVERRIDE_FILE, Bundle
from overweave.projects.releases.history import find_history
from overweave.projects.shipping.contents import pack_services
from overweave.projects.survey.facts import States, find_placement
from overweave.remote.facts.base.parsing import translate_parse_errors

from .questions import resolve_guests

PROXY_VARIABLES = [
    spell(f"{kind}_proxy")
    for kind in ("http", "https", "ftp", "all", "no")
    for spell in (str.lower, str.upper)
]
"""Compose takes them from its user's settings."""


def examine_adoption(session: Session, bundle: Bundle, states: States, intent: Intent) -> Adoption | None:
    """Return what taking over would mean; None if all containers are ours."""
    session.progress("", Activity(f"comparing the containers of {bundle.name} with your files"))
    by_host = session.each(states, lambda host: _find_adoptees(session, bundle, states, host)).all()
    adoptees = [adoptee for own in by_host.values() for adoptee in own]
    for adoptee in adoptees:
        adoptee.found["macs"].update(intent.macs.get((adoptee.name, adoptee.host), {}))
    if not (compared := [adoptee for adoptee in adoptees if adoptee.wanted]):
        return None
    origins = dict.fromkeys((adoptee.host, read_origin(adoptee.labels)) for adoptee in compared)
    files = (
        found
        for host, origin in origins
        for found in _list_host_only(
            bundle, host, origin, read_origin_files(session, host, bundle.name, origin)
        )
    )
    unrecorded = [adoptee for adoptee in adoptees if _is_unrecorded(states, adoptee)]
    with translate_parse_errors("the containers of the project can't be read", host=""):
        programs = _read_programs(session, bundle, compared)
        differences = {
            (a.name, a.host): _compare_adoptee(session, bundle, a, programs[a.name, a.host]) for a in compared
        }
        macs = {(adoptee.name, adoptee.host): adoptee.found["macs"] for adoptee in adoptees}
        adoption = Adoption(bundle.name, differences, host_files=list(dict.fromkeys(files)), macs=macs)
        if not unrecorded:
            return adoption
        try:
            return replace(
                adoption, release=describe_release(bundle, unrecorded, intent.choices.replaced_paths)
            )
        except ComposeError as e:
            return replace(adoption, obstacle=to_safe_line(e.message))


def _find_adoptees(session: Session, bundle: Bundle, states: States, host: str) -> list[Adoptee]:
    state = states[host]
    names = {container.service for container in state.containers}.difference(bundle.unselected)
    targets = {
        name: [*bundle.services[name].attachment_targets] if name in bundle.services else []
        for name in sorted(names)
        if awaits_adoption(state, name)
    }
    found = bundle.remote.call(session, host, inspect_containers, targets) if targets else {}
    replaced = [network.name for network in bundle.summary.networks]
    adoptees = (
        Adoptee(host, name, state, own, bundle.services.get(name), replaced)
        for name, own in sorted(found.items())
    )
    return [adoptee for adoptee in adoptees if not _is_ours(adoptee)]


def _is_ours(adoptee: Adoptee) -> bool:
    """Return whether a container comes from our files, as on a host that has lost its record."""
    names = {Path(path).name for path in read_origin(adoptee.labels).files}
    return OVERRIDE_FILE in names and ADOPTED_FILE not in names and ORIGIN_LABEL not in adoptee.labels


def _is_unrecorded(states: States, adoptee: Adoptee) -> bool:
    """Return whether no release has a service's containers. An adoption that was cut off may have one."""
    if any(adoptee.name in state.record["started"] for state in states.values()):
        return False
    if not (version := find_history(states)["running"].get(adoptee.name)):
        return True
    if "adopted" not in version:
        return find_placement(states)["is_down"]
    return not {c.id for state in states.values() for c in state.list_containers(adoptee.name)} <= {
        *version["adopted"]
    }


def _read_programs(session: Session, bundle: Bundle, adoptees: Sequence[Adoptee]) -> dict[Pair, Shape]:
    """Return the commands, variables and labels that the user's files give the services on their hosts."""
    compose, questions = gather_compose(session, builds=False), []
    for host, own in group_by_key((adoptee.host, adoptee) for adoptee in adoptees).items():
        if not compose[host].is_before(MIN_VERSION):
            names = [adoptee.name for adoptee in own]
            questions.append(Guests(host, names, pack_services(bundle, names, own[0].state.record, {})))
    models = resolve_guests(session, bundle, questions)
    return {
        (a.name, a.host): read_definition(models[a.host][0], a.name)
        if a.host in models
        else _guess_without_compose(session, bundle, a)
        for a in adoptees
    }


def _guess_without_compose(session: Session, bundle: Bundle, adoptee: Adoptee) -> Shape:
    service = bundle.services[adoptee.name]
    contents = _read_contents(session, bundle, adoptee.host, [*service.host_inputs])
    variables = {**bundle.variables.values, "COMPOSE_PROJECT_NAME": bundle.name}
    with tempfile.TemporaryDirectory(prefix="overweave-") as work:
        copies = {path: Path(work, str(n)) for n, path in enumerate(contents)}
        for path, copy in copies.items():
            copy.write_bytes(contents[path])
        return guess_program(service, variables, copies)


def _read_contents(session: Session, bundle: Bundle, host: str, paths: Sequence[str]) -> dict[str, bytes]:
    files = bundle.remote.call(session, host, read_host_files, paths) if paths else {}
    return {path: file["text"].encode(errors="surrogateescape") for path, file in files.items()}


def _compare_adoptee(session: Session, bundle: Bundle, adoptee: Adoptee, program: Shape) -> list[Difference]:
    service, found = bundle.services[adoptee.name], adoptee.found
    real = read_container(found["inspected"], {"Config": found["defaults"]})
    real.shape["labels"].pop(ORIGIN_LABEL, None)
    if adoptee.state.proxy_exemptions is not None:
        given = real.shape["variables"]
        real.defaults["variables"] |= {name: given[name] for name in PROXY_VARIABLES if name in given}
    mounts = real.shape["mounts"]
    attached = {
        mounts[at]["source"]: at for at, path in service.attachment_targets.items() if path and at in mounts
    }
    contents = _read_contents(session, bundle, adoptee.host, [*attached])
    wanted = describe_wanted(adoptee, service, real.shape, program)
    for source, target in attached.items():
        own = service.attached.get(path := service.attachment_targets[target], {}).get(".")
        if own and source in contents and hashlib.sha256(contents[source]).hexdigest() != own.signature:
            wanted["mounts"][target] = wanted["mounts"][target] | {"source": f"your {path}"}
    return compare_container(real, wanted)


def _list_host_only(
    bundle: Bundle, host: str, origin: Origin, files: Sequence[OriginFile]
) -> Iterator[HostOnlyFile]:
    """Yield the files from which Compose has started a project, and which this run reads in no form."""
    folder, services = Path(bundle.path), bundle.services.values()
    named = {
        *bundle.documents,
        *(path for service in services for path in (*service.inputs, *service.attached)),
    }
    used = {*(folder / name for name in named), *bundle.variables.env_files}
    for file in files:
        local = folder / (bundle.files[0] if file.is_main else file.name)
        if not any(map(file.is_at, used)):
            yield HostOnlyFile(
                host,
                file.path,
                is_read=local in used,
                options=(*origin.list_options(folder, {}, bundle.files),),
            )


class _Verdict(NamedTuple):
    """What Compose says of a host's services. Those of which it can't tell are in neither."""

    recreated: Collection[str] = ()
    kept: Collection[str] = ()


def foresee_adoption(
    session: Session, adoption: Adoption, packer: Packer, files: Mapping[str, FileChanges]
) -> Adoption:
    """Return an adoption that knows which services get new containers: by Compose's word, or for what Compose
    does not see. A service whose fate is open gets no entry."""
    decided = packer.decisions
    staying = group_by_key(
        (host, name)
        for name, host in adoption.differences
        if host in decided.hosts[name] and (host, name) not in decided.removed
    )
    verdicts = session.each(staying, lambda host: _ask_compose(session, packer, host, staying[host])).all()
    recreations = {}
    for (name, host), differences in adoption.differences.items():
        is_leaving = name not in staying.get(host, ())
        is_detached = any((found.aspect, found.kind) == (NETWORK, MISSING) for found in differences)
        verdict = verdicts.get(host, _Verdict())
        if (
            is_leaving
            or is_detached
            or name in verdict.recreated
            or _is_outdated(packer, files[host], name, host)
        ):
            recreations[name, host] = True
        elif name in verdict.kept and not _may_change(packer, name, host):
            recreations[name, host] = False
    return replace(adoption, recreations=recreations)


def _ask_compose(session: Session, packer: Packer, host: str, services: Sequence[str]) -> _Verdict:
    """Ask a host's Compose what it would do to some services, if it had the run's files."""
    decided = packer.decisions
    bundle = decided.bundle
    # Compose would stop at an image that is yet to come.
    images = {name: decided.images.get_image(bundle, host, name) for name in services}
    names = [name for name, image in images.items() if decided.states[host].get_image(image).id]
    if not names:
        return _Verdict()
    no_deps = not decided.around.has_old_compose(host) or names != decided.local[host]
    top = f"/run/overweave-{secrets.token_hex(8)}"
    scratch = packer.shipments[host].move_to_scratch(top)
    arguments = scratch.wanted_files, scratch.scopes, top, scratch.folder, names, no_deps
    with bundle.remote.open(session, host, foresee_recreations, *arguments) as request:
        recreated = request.send_files(scratch.files)
    if recreated is None:
        return _Verdict()
    return _Verdict(recreated={*names}.intersection(recreated), kept={*names}.difference(recreated))


def _is_outdated(packer: Packer, changes: FileChanges, name: str, host: str) -> bool:
    """Return whether a host recreates a service even if Compose would keep it."""
    decided, shipment = packer.decisions, packer.shipments[host]
    record, service = decided.states[host].record, decided.bundle.services[name]
    affected = find_affected(changes.actions, shipment.scopes, shipment.users)
    has_other_content = name in record["started"] and record["started"][name]["content"] != service.content
    return has_other_content or name in (*affected, *record["outdated"], *decided.intent.forced)


def _may_change(packer: Packer, name: str, host: str) -> bool:
    """Return whether the run itself may outdate a container: by a new image, or by the move to another
    network, which can drop a MAC address."""
    bundle, images = packer.decisions.bundle, packer.decisions.images
    body = bundle.services[name].body
    settings = (body, *map(index_settings, index_settings(body.get("networks")).values()))
    has_mac = any(own.get("mac_address") for own in settings)
    return has_mac or (host, images.get_image(bundle, host, name)) in images.changed
