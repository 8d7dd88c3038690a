"""Lets a service that moves with its data start with the image that it ran. Pure.

Another version may upgrade the data for good. If the target's tag means another image, that tag stays as it
is, and the service's own image gets a second one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from overweave.remote.steps import Step

from .facts import HostState, States
from .model import Bundle
from .steps import CopyRunningImage


@dataclass
class KeptImages:
    """``tags`` is each host's `ProjectRecord.kept_images`. Nothing is pulled for the hosts and services in
    ``settled``."""

    tags: dict[str, dict[str, list[str]]]
    settled: set[tuple[str, str]] = field(default_factory=set)
    copies: list[Step] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def get_image(self, bundle: Bundle, host: str, service: str) -> str:
        return self.tags[host].get(service, [bundle.services[service].image])[-1]


def keep_images(
    bundle: Bundle,
    states: States,
    hosts: Mapping[str, Sequence[str]],
    moving: Mapping[str, tuple[str, str]],
    *,
    pull: bool,
) -> KeptImages:
    kept = KeptImages({host: {} for host in states})
    for host, state in states.items():
        for name, (image, tag) in state.record["kept_images"].items():
            service = bundle.services.get(name)
            is_over = service and (
                service.image != image or ((pull or service.always_pulls) and name not in moving)
            )
            if state.images.get(tag) and not is_over:
                kept.tags[host][name] = [image, tag]
                kept.settled.add((host, name))
    for name, (source, target) in moving.items():
        service = bundle.services.get(name)
        # A build is the same on all hosts, and so is an image that is named by its digest.
        if not service or service.image in bundle.builds or "@" in service.image:
            continue
        if not (image_id := _find_running_image(states[source], name, kept.get_image(bundle, source, name))):
            continue
        if states[source].machine != states[target].machine:
            kept.notes.append(f"{target} has another processor than {source}, and so another image of {name}")
            continue
        others = [
            other
            for key, other in bundle.services.items()
            if key != name and target in hosts[key] and other.image == service.image
        ]
        present = states[target].images.get(service.image)
        is_pulled = others and (pull or not present or any(other.always_pulls for other in others))
        tag = service.image
        kept.tags[target].pop(name, None)
        if is_pulled or present not in ("", None, image_id):
            tag = f"{bundle.name}-{name}:kept-{image_id.removeprefix('sha256:')[:12]}".lower()
            kept.tags[target][name] = [service.image, tag]
            kept.notes.append(
                f"{name} keeps the {service.image} that it ran on {source}, until you say --pull"
            )
        kept.settled.add((target, name))
        if not states[target].images.get(tag):
            kept.copies.append(
                CopyRunningImage(target, f"{name} ran it", bundle.remote, image_id, tag, source)
            )
    return kept


def _find_running_image(state: HostState, service: str, name: str) -> str:
    """Return the ID of the image that a service has run with; "" if the user has since named another."""
    if containers := state.list_containers(service):
        return containers[0].image_id if state.named_images.get(service) == name else ""
    return state.images.get(name, "")
