"""Names of images. People write one image in many ways, and an engine lists it in one."""

from __future__ import annotations

from .frozen import frozen

DOCKER_HUB_HOSTS = ("docker.io", "index.docker.io")
OFFICIAL_IMAGE_PREFIX = "library/"


@frozen
class ImageName:
    """A container image's name, split into its parts.

    - ``repository``: the repository as Docker engines write it, without Docker Hub's own name and without the
      folder of its official images.
    - ``tag``, ``digest``: the image's tag and digest; each is "" if the name has none.
    """

    repository: str
    tag: str
    digest: str

    @property
    def version(self) -> str:
        """The digest or tag that selects an image in the repository. A tag counts only without a digest."""
        return self.digest or self.tag or "latest"

    def __str__(self) -> str:
        return f"{self.repository}{'@' if self.digest else ':'}{self.version}"


def parse_image_name(name: str) -> ImageName:
    name, _, digest = name.partition("@")
    registry, _, path = name.partition("/")
    if path and registry in DOCKER_HUB_HOSTS:
        name = path
    tag = ""
    if ":" in name.rpartition("/")[2]:
        name, _, tag = name.rpartition(":")
    if name.startswith(OFFICIAL_IMAGE_PREFIX) and name.count("/") == 1:
        name = name.removeprefix(OFFICIAL_IMAGE_PREFIX)
    return ImageName(name, tag, digest)


def normalise_image_name(name: str) -> str:
    """Return the name under which engines list an image: ``docker.io/library/busybox`` is
    ``busybox:latest``."""
    return str(parse_image_name(name))
