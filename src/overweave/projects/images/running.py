"""Finds the image that a service runs already, so that its other hosts get the same. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.needs import HostImage
from overweave.core.image_names import normalise_image_name
from overweave.projects.survey.facts import HostState, States, find_placement

from .needs import Need


class Source(NamedTuple):
    host: str
    image: HostImage


def find_kept_tag(state: HostState, need: Need) -> str:
    """Return the second tag under which a host has a service's image; "" if it has none."""
    image, tag = state.record["kept_images"].get(need.service, ["", ""])
    version = state.record["history"]["running"].get(need.service)
    # After `rollback --keep-settings`, it may be the image of another name.
    names = {image, need.image, version.get("image", "") if version else ""} - {""}
    is_same = need.runs and len({*map(normalise_image_name, names)}) == 1
    return tag if is_same and state.get_image(tag).id else ""


def find_tagged_image(states: States, host: str, need: Need) -> HostImage:
    """Return the image from which Compose would create the service's container on a host."""
    return need.find_image(states, host, find_kept_tag(states[host], need))


def find_running_image(states: States, host: str, need: Need) -> HostImage:
    """Return the image that a service has run with on a host, unless the user has since named another."""
    state = states[host]
    if not (containers := state.list_containers(need.service)) or not need.runs:
        return find_tagged_image(states, host, need)
    named = normalise_image_name(state.named_images.get(need.service, ""))
    is_same = named == normalise_image_name(find_kept_tag(state, need) or need.image)
    return need.find_image(states, host, containers[0].image_id) if is_same else HostImage()


def find_source(
    states: States, need: Need, others: Sequence[Need], moving: Mapping[str, tuple[str, str]]
) -> Source | None:
    """Return the image that all hosts of a need are to have; None if it has to be fetched. ``others`` are the
    needs for an image of the same name."""
    alike = [host for host, state in states.items() if state.machine == need.machine]
    present = [host for host in alike if states[host].list_containers(need.service)]
    former = [*present, *find_placement(states)["services"].get(need.service, ())]
    choices = (
        # Another version may upgrade the data that moves for good.
        (find_running_image, [host for host in moving.get(need.service, ())[:1] if host in alike]),
        (find_tagged_image, [host for host in present if host in need.hosts]),
        (find_running_image, [host for host in former if host in alike]),
        (find_tagged_image, need.hosts),
        (find_tagged_image, [host for other in others for host in other.hosts]),
        (find_tagged_image, () if any(other.policy.may_pull for other in others) else alike),
    )
    for find_image, hosts in choices:
        if sources := [Source(host, image) for host in hosts if (image := find_image(states, host, need)).id]:
            return max(sources, key=lambda source: (_is_retagged(states, need, source), source.image.created))
    return None


def _is_retagged(states: States, need: Need, source: Source) -> bool:
    """Return whether somebody has given the name to another image, which Compose would now take."""
    state = states[source.host]
    contents = {state.get_image(c.image_id).content for c in state.list_containers(need.service)}
    return need.runs and bool(contents - {source.image.content})
