"""The steps that pull, build and copy images."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import field

from overweave.agent.model.needs import BuildOrder
from overweave.agent.model.releases import make_release_tag
from overweave.agent.project.images.archives import send_image
from overweave.agent.project.images.copies import describe_image, find_image, receive_image
from overweave.agent.project.images.making import build_images, pull_by_digest, pull_image
from overweave.core.errors import ConnectionProblem, Interrupted, OverweaveError
from overweave.core.frozen import frozen
from overweave.core.printable import to_safe_line
from overweave.projects.reading.model import Build
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.steps.base import ProjectStep, explain_failure
from overweave.remote.steps.base import no_undo
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.engine import ProvideImage

from .kept import Published, select_references


@frozen
class UploadServiceImage(ProvideImage):
    undo = no_undo("services that have started from the image stay, too")


@frozen
class BuildImages(ProjectStep):
    builds: Sequence[Build] = field(repr=False)
    pull: bool
    shipment: Shipment = field(repr=False)
    is_announced = True

    def __str__(self) -> str:
        return f"build {', '.join(build.images[0] for build in self.builds)}"

    def run(self, context: StepContext) -> None:
        builds = [
            BuildOrder(
                service=b.service,
                images=b.images,
                digest=b.digest,
                bases=b.bases,
                pull=self.pull and not b.has_own_base,
            )
            for b in self.builds
        ]
        with explain_failure("no service was replaced. Correct the build, and run the same command again"):
            self._ship(context, build_images, self.shipment, folder=self.shipment.folder, builds=builds)


@frozen
class PullServiceImage(ProjectStep):
    """Pull an image. As in Compose, a failure does not stop a service with `build:`: ``otherwise`` builds
    its image, or the host ``may_keep`` the one that it has. The ``references`` are tried before the name.
    ``obstacle`` says why it can't be built instead."""

    image: str
    platform: str
    otherwise: BuildImages | None = None
    may_keep: bool = False
    references: Sequence[str] = ()
    obstacle: str = ""
    is_announced = True

    def __str__(self) -> str:
        return f"{'pull or else build' if self.otherwise else 'pull'} {self.image}"

    def run(self, context: StepContext) -> None:
        try:
            with explain_failure(
                "no service was replaced. Check the name; for a private image, run `docker login` on the host"
            ):
                self._call(context, pull_image, self.image, self.platform, self.references)
        except (ConnectionProblem, Interrupted):
            raise
        except OverweaveError as e:
            if not (self.otherwise or self.may_keep):
                e.also += [f"it can't be built, either: {self.obstacle}"] if self.obstacle else []
                raise
            outcome = "it is built" if self.otherwise else "the host's own is used"
            context.progress(
                self.host, f"warning: {to_safe_line(' '.join(e.message.split()), 300)}; {outcome}"
            )
            if self.otherwise:
                self.otherwise.run(context)


@frozen
class PullKeptImage(ProjectStep):
    """Pull the very image that a kept release had as ``image``, and give it the release's tag."""

    image: str
    platform: str
    published: Published
    is_announced = True

    def __str__(self) -> str:
        return f"pull the {self.image} of that release"

    def run(self, context: StepContext) -> None:
        content, names = self.published
        with explain_failure(
            "no service was replaced. Run the same command when the registry answers, or check out that "
            "release, and run `overweave up`"
        ):
            tag = make_release_tag(self.project.name, content)
            self._call(context, pull_by_digest, names, self.platform, content, tag)


@frozen
class CopyImage(ProjectStep):
    """Let ``tag`` name what ``image``, a name or an ID, is on the ``source``.

    The host takes it by its digest from the repository of ``origin``, if that is not "", and else gets the
    layers that it lacks.
    """

    source: str
    image: str
    tag: str
    origin: str
    is_announced = True

    def __str__(self) -> str:
        if self.source == self.host:
            return f"let {self.tag} name an image that it has kept"
        return f"{'get' if self.origin else 'copy'} the image {self.tag} from {self.source}"

    def run(self, context: StepContext) -> None:
        wanted = self.project.call(context, self.source, describe_image, image=self.image)
        wanted["references"] = select_references(self.origin, wanted["references"])
        target = self.tag, wanted
        known = self.project.call(context, self.host, find_image, *target)
        # A store may have the same layers with another compression, and then needs the whole image.
        for skipped in () if known is None else dict.fromkeys((known, 0)):
            with (
                self.project.open(context, self.source, send_image, wanted, skipped) as out,
                self.project.open(context, self.host, receive_image, *target, skipped) as into,
            ):
                into.send_streams([out.read_chunks()], self.tag)
                out.receive_answer()
                if into.receive_answer():
                    return


IMAGE_STEPS = (BuildImages, CopyImage, PullKeptImage, PullServiceImage, UploadServiceImage)
