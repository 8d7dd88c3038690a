"""Words the warnings of builds under a name that plain Compose would pull. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from overweave.projects.reading.model import Bundle


class NamedBuild(NamedTuple):
    """A service's first build as ``image``. The ``hosts`` already have an image of that name."""

    service: str
    image: str
    hosts: Sequence[str]


def describe_named_builds(bundle: Bundle, builds: Sequence[NamedBuild]) -> Iterator[str]:
    """Yield a note for each build that takes a host's tag, and one for all others."""
    # That option would leave a service without any image if only a build can give it one.
    can_pull_all = all(build.policy.may_pull for build in bundle.builds.values())
    unpulled = {build.image for build in builds if not build.hosts}
    for service, image, hosts in (build for build in builds if build.hosts or len(unpulled) == 1):
        replacing = f", in place of the image that {', '.join(hosts)} has under that name" if hosts else ""
        option = "say `--no-build`, or for good " if can_pull_all else ""
        yield (
            f"{service} is built as {image}{replacing}. To run {'that' if hosts else 'the published'} "
            f"image, as plain `docker compose up` does, {option}give the service `pull_policy: missing`"
        )
    if len(unpulled) > 1:
        remedy = "say `--no-build`" if can_pull_all else "write `pull_policy: missing`"
        yield f"{len(unpulled)} images are built that plain Compose would pull first: for that, {remedy}"
