"""Plans how each host gets its images. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from overweave.core.grouping import group_by_key
from overweave.core.model import Images
from overweave.remote.steps import Stage, Step

from .facts import States
from .kept_images import KeptImages
from .model import Bundle
from .shipment import pack_builds
from .steps import BuildImages, CopyImage, PullServiceImage, UploadServiceImage


def plan_images(
    bundle: Bundle,
    states: States,
    places: Mapping[str, Sequence[str]],
    sources: Images,
    kept: KeptImages,
    *,
    pull: bool,
) -> tuple[list[Stage], set[tuple[str, str]]]:
    """Return the stages, and each host and image that they may change. An image is built once for each
    processor architecture, and all on one host, since one may be the base of another."""
    needs = group_by_key(
        ((host, bundle.services[name].image), bundle.services[name])
        for name, hosts in places.items()
        for host in hosts
        if bundle.services[name].image and (host, name) not in kept.settled
    )
    first: list[Step] = []
    copies = list(kept.copies)
    changed, builders, built = set(), dict[str, str](), dict[str, dict[str, None]]()
    for (host, image), services in needs.items():
        state, build = states[host], bundle.builds.get(image)
        if not build:
            if (
                not (is_there := state.images.get(image))
                or pull
                or any(service.always_pulls for service in services)
            ):
                why = "there may be a newer one" if is_there else "the host lacks it"
                first.append(
                    UploadServiceImage(host, why, image, archive)
                    if (archive := sources.find_archive(image))
                    else PullServiceImage(host, why, bundle.remote, image, services[0].platform)
                )
                changed.add((host, image))
            continue
        builder = builders.setdefault(state.machine, host)
        current = [
            name
            for name, other in states.items()
            if not pull
            and other.machine == state.machine
            and other.record["built"].get(image) == [build.digest, other.images.get(image)]
        ]
        if host in current:
            continue
        changed.add((host, image))
        if not current:
            built.setdefault(builder, {})[image] = None
        if (source := next(iter(current), builder)) != host:
            copies.append(
                CopyImage(host, "all hosts run the same build", bundle.remote, image, build.digest, source)
            )
    for host, images in built.items():
        builds = {image: bundle.builds[image] for image in images}
        entries = [(build.service, image, build.digest) for image, build in builds.items()]
        why = "its base may be newer" if pull else "no host has a build of these sources"
        first.append(
            BuildImages(host, why, bundle.remote, entries, pull, pack_builds(bundle, builds.values()))
        )
    return [Stage("images", tuple(first)), Stage("image copies", tuple(copies))], changed
