"""Says which hosts need which image, and when its policy wants it pulled again. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from overweave.agent.model.needs import ARCHITECTURES, HostImage
from overweave.projects.reading.model import Bundle, PullPolicy
from overweave.projects.survey.facts import States


class Need(NamedTuple):
    """A service needs an image on some hosts, all with the same processor.

    It is the service's own if it ``runs`` it, and else that of a volume or a hook.
    """

    service: str
    image: str
    machine: str
    hosts: tuple[str, ...]
    policy: PullPolicy
    runs: bool = False
    platform: str = ""

    @property
    def architecture(self) -> str:
        """The image's, in Docker's words."""
        wanted = (*self.platform.lower().split("/")[1:2], self.machine)[0]
        return ARCHITECTURES.get(wanted, wanted)

    def find_image(self, states: States, host: str, name: str = "") -> HostImage:
        """Return what a host has under the image's name or another, unless it is for another platform."""
        found = states[host].get_image(name or self.image)
        return found if "/" not in self.platform or found.architecture == self.architecture else HostImage()

    def is_due(self, states: States, now: float, *, pull: bool) -> bool:
        """Return whether the registry is to be asked for a newer image."""
        if not self.policy.may_pull or "@" in self.image:
            return False
        last = max(states[host].get_image(self.image).fetched for host in self.hosts)
        return pull or max(0, now - last) >= self.policy.max_age


def list_needs(bundle: Bundle, states: States, places: Mapping[str, Sequence[str]]) -> Iterator[Need]:
    for name, placed in places.items():
        service = bundle.services[name]
        for machine in dict.fromkeys(states[host].machine for host in placed):
            hosts = tuple(host for host in placed if states[host].machine == machine)
            if service.image:
                yield Need(name, service.image, machine, hosts, service.pull_policy, True, service.platform)
            for image in service.volume_images.values():
                yield Need(name, image, machine, hosts, PullPolicy())
            # A hook has its service's policy, but can't be built.
            policy = (
                PullPolicy()
                if service.has_build and not service.pull_policy.may_pull
                else service.pull_policy
            )
            yield from (Need(name, image, machine, hosts, policy) for image in service.hook_images)
