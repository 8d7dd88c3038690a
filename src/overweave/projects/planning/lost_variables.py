"""Refuses to start a service without variables that it runs with, and that this checkout lacks. Pure.

Plain Compose has one folder, with one `.env`. Ours is kept out of git, so each new clone lacks it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from overweave.agent.model.placement import list_started_variables
from overweave.agent.model.shipping import REPLACE, WRITE
from overweave.core.errors import Refused
from overweave.core.printable import to_safe_line
from overweave.core.wording import join_first_items
from overweave.projects.reading.model import RENAMED, Bundle, Service
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.survey.facts import find_placement

from .files import FileChanges
from .outcomes import find_last_deployment
from .packing import Packer
from .starts import Starts


def refuse_lost_variables(
    packer: Packer, files: Mapping[str, FileChanges], starts: Starts
) -> Iterator[Refused]:
    """Yield one refusal for all services that would start without a value that they have now."""
    bundle, states, intent = packer.decisions.bundle, packer.decisions.states, packer.decisions.intent
    if intent.target or intent.drops_settings or not (last := find_last_deployment(states)):
        return
    # The runners of one pipeline differ only in their host names.
    is_other_checkout = (last["who"].partition("@")[0], last["folder"]) != (
        intent.who.partition("@")[0],
        bundle.path,
    )
    lost: dict[str, set[str]] = {}
    for name in sorted({name for name, _ in starts}):
        for host in states.keys() & files.keys() & {*find_placement(states)["services"].get(name, ())}:
            before = list_started_variables(states[host].record).get(name, {})
            service, unset = bundle.services[name], _find_unset(bundle, name, before)
            keys = unset & bundle.variables.emptied
            # A variable with a default counts only if the whole env file is missing, since taking its line
            # out is how users return to the default.
            if intent.lacks_env_file or (is_other_checkout and not bundle.variables.env_files):
                # A digest also covers the line under `environment:`, which may have got another default.
                is_edited = _is_edited(bundle, service, packer.shipments[host], files[host])
                keys |= unset - service.environment.keys() if is_edited else unset
            if keys:
                lost.setdefault(name, set()).update(keys)
    if lost:
        lines = (f"{name} loses {join_first_items(sorted(keys), 10)}" for name, keys in lost.items())
        yield Refused(
            f"{bundle.name} runs with variables that are not set here:"
            + "".join(f"\n    {to_safe_line(line, 500)}" for line in lines),
            hint=to_safe_line(
                f"set them, as in `.env` or with --env-file; {last['who']} has deployed it from "
                f"{last['folder']}. `overweave up --drop-settings` goes on without them",
                1000,
            ),
        )


def _find_unset(bundle: Bundle, name: str, before: Mapping[str, str]) -> set[str]:
    """Return the variables that a service uses and that are not set, if it was started with something else.
    One that was empty loses nothing."""
    service, variables = bundle.services[name], bundle.variables
    used = before.keys() & {*service.used_variables, *variables.common}
    return {
        key
        for key in used - variables.get_values(used).keys()
        if before[key] not in (bundle.digest_variable(name, key, None), bundle.digest_variable(name, key, ""))
    }


def _is_edited(bundle: Bundle, service: Service, shipment: Shipment, changes: FileChanges) -> bool:
    """Return whether a host gets another version of a file that defines a service."""
    paths = (shipment.locate(RENAMED.get(path, path)) for path in (*bundle.documents, *service.inputs))
    return any(changes.actions.get(shipment.follow_links(path)) in (WRITE, REPLACE) for path in paths)
