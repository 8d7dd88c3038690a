"""Plans how each host gets its images. Pure.

An image is pulled or built once for each processor architecture, and the other hosts get exactly that one.
A tag moves only by a pull or a build. If a host's tag means another image than the service runs elsewhere,
that tag stays, and the service's image gets a second one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from overweave.agent.model.needs import HostImage
from overweave.agent.model.releases import Version, make_release_tag
from overweave.core.errors import Refused, raise_refusals
from overweave.core.grouping import group_by_key
from overweave.core.model import Images
from overweave.projects.reading.kept_data import KeptByService, list_own
from overweave.projects.reading.model import Build, Bundle, PullPolicy
from overweave.projects.releases.history import find_history
from overweave.projects.shipping.contents import pack_builds
from overweave.projects.survey.facts import States, find_placement
from overweave.remote.steps import Stage, Step

from .builders import choose_builders
from .kept import ImagesMissing, Published, find_in_registry, find_on_hosts
from .needs import Need, list_needs
from .published import (
    describe_published,
    digest_code,
    is_foreign_build,
    list_kept_entries,
    refuse_edit,
    was_built,
)
from .running import Source, find_kept_tag, find_source, find_tagged_image
from .steps import BuildImages, CopyImage, PullKeptImage, PullServiceImage, UploadServiceImage

Key = tuple[str, str]
"""An image and a processor architecture."""


@dataclass
class ImagePlan:
    """What happens to a project's images.

    - ``tags``: each host's `ProjectRecord.kept_images`.
    - ``changed``: each host and name that may get another image; ``expected`` has its content if that is
      known.
    - ``moved_tags``: by name, the hosts on which it has meant something that we did not build.
    - ``builds``: what each host builds, and ``fallbacks`` what it builds if a pull fails.
    - ``missing``: the services of a kept release whose image no host has.
    - ``published``: see `Placement`.
    """

    tags: dict[str, dict[str, list[str]]]
    stages: list[Stage] = field(default_factory=list)
    changed: set[tuple[str, str]] = field(default_factory=set)
    expected: dict[tuple[str, str], str] = field(default_factory=dict)
    moved_tags: dict[str, list[str]] = field(default_factory=dict)
    builds: dict[str, list[Build]] = field(default_factory=dict)
    fallbacks: dict[str, list[Build]] = field(default_factory=dict)
    missing: set[str] = field(default_factory=set)
    published: dict[str, list[str]] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)

    def require_images(self, starting: Collection[str]) -> None:
        """Raise `ImagesMissing` if a service is to start, and its image is missing."""
        if names := self.missing.intersection(starting):
            raise ImagesMissing(names)

    def get_image(self, bundle: Bundle, host: str, service: str) -> str:
        return self.tags[host].get(service, [bundle.services[service].image])[-1]


@dataclass
class _Round:
    """Images that are fetched or built side by side, and then copied. ``builds`` is by host."""

    fetches: list[Step] = field(default_factory=list)
    builds: dict[str, dict[str, Build]] = field(default_factory=dict)
    copies: dict[tuple[str, str], Step] = field(default_factory=dict)


@dataclass
class ImagePlanner:
    """``moving`` has the source and the target of each service that moves with its data. ``can_build`` says
    whether a host has all that some builds need. A service in ``versions`` gets the images of that one. A
    tag goes back to one of those if we have built or copied it, or if the run ``moves_tags_back`` after a
    failure. If no host has the image of one of the ``restored`` services, it is pulled by its digest. The
    ``refetched`` ones take another if that fails. The user has named the ``builders``."""

    bundle: Bundle
    states: States
    places: Mapping[str, Sequence[str]]
    moving: Mapping[str, tuple[str, str]]
    archives: Images
    can_build: Callable[[str, Iterable[Build]], bool]
    pull: bool
    now: float
    kept_data: KeptByService
    versions: Mapping[str, Version] = field(default_factory=dict)
    moves_tags_back: bool = False
    restored: Collection[str] = ()
    refetched: Collection[str] = ()
    builders: Sequence[str] = ()

    def plan_images(self) -> ImagePlan:
        """Raises `Refused`, and `ComposeError` for a build whose files are missing."""
        self._plan = ImagePlan({host: self._list_orphans_tags(host) for host in self.states})
        self._rounds: dict[int, _Round] = {}
        self._claims: dict[tuple[str, str], str] = {}
        self._renewed: dict[Key, int] = {}
        """The round in which an image is pulled or built."""
        self._refusals: list[Refused] = []
        self._newly_published: list[str] = []
        last = find_placement(self.states)["published"]
        self._plan.published = {**last} if self.versions else list_kept_entries(self.bundle, self.states)
        needs = list(list_needs(self.bundle, self.states, self.places))
        built = [need for need in needs if need.image in self.bundle.builds]
        self._builders = choose_builders(
            self.bundle, self.states, self.places, built, self.builders, self.can_build
        )
        by_image = group_by_key(((need.image, need.machine), need) for need in self._add_bases(needs))
        order = list(self.bundle.builds)
        for key in sorted(by_image, key=lambda key: order.index(key[0]) if key[0] in order else -1):
            self._plan_image(key, by_image[key])
        raise_refusals(self._refusals)
        self._plan.notes += describe_published(list(dict.fromkeys(self._newly_published)))
        for _, current in sorted(self._rounds.items()):
            for host, found in current.builds.items():
                self._plan.builds.setdefault(host, []).extend(found.values())
            builds = (
                self._make_build_step(host, list(found.values())) for host, found in current.builds.items()
            )
            self._plan.stages += (
                Stage("images", (*current.fetches, *builds)),
                Stage("image copies", tuple(current.copies.values())),
            )
        return self._plan

    def _list_orphans_tags(self, host: str) -> dict[str, list[str]]:
        """Return the second tags of the services that this run does not plan for on a host."""
        state = self.states[host]
        return {
            name: entry
            for name, entry in state.record["kept_images"].items()
            if host not in self.places.get(name, ()) and state.get_image(entry[1]).id
        }

    def _add_bases(self, needs: list[Need]) -> list[Need]:
        """Add that the builders need those of the project's images on which others are built."""
        builds, added = self.bundle.builds, list[Need]()
        for image in reversed(list(builds)):
            for machine in {need.machine for need in (*needs, *added) if need.image == image}:
                bases = (base for base in builds[image].bases if base in builds)
                hosts = (self._builders[machine],)
                added += [Need(builds[b].service, b, machine, hosts, builds[b].policy) for b in bases]
        return needs + added

    def _plan_image(self, key: Key, needs: Sequence[Need]) -> None:
        if self.versions and "@" not in key[0]:
            lacking = [need for need in needs if not self._plan_from_version(need, needs)]
            self._plan.missing.update(need.service for need in lacking if need.service not in self.refetched)
            if not (needs := [need for need in lacking if need.service in self.refetched]):
                return
            unless = " unless the registry still has it" if self._list_references(needs) else ""
            self._plan.notes.append(
                f"no host has the {key[0]} that {needs[0].service} ran, so it may differ{unless}"
            )
        build = self.bundle.builds.get(key[0])
        if build:
            needs = [need._replace(policy=build.policy) for need in needs]
        due = [need for need in needs if need.is_due(self.states, self.now, pull=self.pull)]
        hosts = list(dict.fromkeys(host for need in needs for host in need.hosts))
        if build and self._must_build(key, build, needs, is_due=bool(due)):
            self._plan_build(key, build, hosts)
            return
        if build and self._record_published(build, needs) and is_foreign_build(self.states, needs):
            self._plan_fetch(key, needs, hosts, trusts_host=False)
            return
        sources = {need: find_source(self.states, need, needs, self.moving) for need in needs}
        following = [need for need in needs if not sources[need] or (due and self._follows_tag(need, due))]
        if "@" in key[0]:
            # Such a name means the same everywhere, and only a registry can give it to an image.
            for host in (host for host in hosts if not self.states[host].get_image(key[0]).id):
                self._plan_fetch(key, needs, [host])
            return
        if following:
            self._plan_fetch(key, following, list(dict.fromkeys(h for need in following for h in need.hosts)))
        for need, source in sources.items():
            if source and need not in following:
                self._plan_same_image(need, source)

    def _must_build(self, key: Key, build: Build, needs: Sequence[Need], *, is_due: bool) -> bool:
        """Return whether an image is built without asking a registry first."""
        if build.policy.name:
            return not (build.policy.prefers_pull and (is_due or not self._list_built(key)))
        if self.versions and self._plan.published.get(build.service, [""])[0] != build.images[0]:
            # Only a digest leads to the image of that release.
            return not self._list_references(needs)
        return was_built(self.states, key[0])

    def _record_published(self, build: Build, needs: Sequence[Need]) -> bool:
        """Record the sources that services without a policy go without, and refuse to ignore a later edit of
        them. Return whether the image is new to one of them."""
        if build.policy.name or self.versions:
            return False
        image, edited = needs[0].image, []
        for name in (need.service for need in needs if need.runs):
            if not (service := self.bundle.services[name]).has_build:
                continue
            last, entry = (
                self._plan.published.get(name, [""]),
                [image, digest_code(self.bundle, service, build)],
            )
            self._plan.published[name] = entry
            if last[0] != image or (self.pull and last != entry):
                self._newly_published.append(image)
            elif last != entry and not build.error:
                edited.append(name)
        self._refusals += [refuse_edit(edited, image)] if edited else []
        return image in self._newly_published

    def _plan_from_version(self, need: Need, others: Sequence[Need]) -> bool:
        """Give a need's hosts the image of a kept version. No registry is asked for one that a host has.
        Return False if it can't be had."""
        contents, local = self._list_contents(need), need._replace(policy=PullPolicy("never"))
        if contents:
            source = find_on_hosts(self.bundle.name, self.states, need, contents)
        else:
            source = find_source(self.states, local, others, {})
        if source:
            need = local
        elif need.service in self.restored and (published := self._find_published(need)):
            source = self._plan_kept_pull(need, published)
        else:
            return False
        is_ours = source.image.id in self.states[source.host].record["own_images"]
        if not (contents and (is_ours or self.moves_tags_back or not need.runs)):
            self._plan_same_image(need, source, is_of_version=True)
            return True
        for host in need.hosts:
            tag = find_kept_tag(self.states[host], need)
            if tag and self.states[host].get_image(tag).content == source.image.content:
                self._plan.tags[host][need.service] = [need.image, tag]
            elif self._is_claimed(host, need.image, source):
                self._plan_same_image(need._replace(hosts=(host,)), source, is_of_version=True)
            else:
                self._plan_copy(need, source, host, need.image)
        return True

    def _list_contents(self, need: Need) -> list[str]:
        return self.versions[need.service]["images"].get("" if need.runs else need.image, [])

    def _find_published(self, need: Need) -> Published | None:
        if self.archives.find_archive(need.image):
            return None
        references = find_history(self.states)["references"]
        return find_in_registry(self.bundle, self.states, need, self._list_contents(need), references)

    def _list_references(self, needs: Sequence[Need]) -> list[str]:
        """Return the names with a digest under which a registry may have the kept image of some needs."""
        found = (self._find_published(need) for need in needs if need.service in self.versions)
        return [name for published in found if published for name in published.names if "@" in name]

    def _plan_kept_pull(self, need: Need, published: Published) -> Source:
        host, fetches = need.hosts[0], self._rounds.setdefault(-1, _Round()).fetches
        step = PullKeptImage(host, "no host has it", self.bundle.remote, need.image, need.platform, published)
        fetches += [step] * (step not in fetches)
        tag = make_release_tag(self.bundle.name, published.content)
        return Source(host, HostImage(tag, published.content))

    def _is_claimed(self, host: str, name: str, source: Source) -> bool:
        """Return whether another service of the run needs a name to mean another image."""
        return self._claims.setdefault((host, name), source.image.content) != source.image.content

    def _follows_tag(self, need: Need, due: Sequence[Need]) -> bool:
        """Return whether a service takes the image that is pulled now, or keeps the one that it has."""
        if need.runs and need.service in self.moving:
            return False
        return need in due or not all(find_kept_tag(self.states[host], need) for host in need.hosts)

    def _plan_fetch(
        self, key: Key, needs: Sequence[Need], hosts: Sequence[str], *, trusts_host: bool = True
    ) -> None:
        (image, machine), build = key, self.bundle.builds.get(key[0])
        current = self._begin_round(key, self._find_round(key, build) if build else 0)
        why = (
            "there may be a newer one"
            if needs[0].find_image(self.states, hosts[0]).id
            else "the host lacks it"
        )
        self._note_changes(image, hosts)
        if archive := self.archives.find_archive(image):
            current.fetches += (UploadServiceImage(host, why, image, archive) for host in hosts)
            return
        if machine and not any(need.policy.may_pull for need in needs):
            problem = f"no host has the image {image} of {needs[0].service}, and it may not be pulled"
            hint = "load it on one of the hosts, or change the `pull_policy`"
            has_build = self.bundle.services[needs[0].service].has_build
            self._refusals.append(Refused(problem, hint="leave --no-build out" if has_build else hint))
            return
        source, otherwise, may_keep = self._builders[machine] if build else hosts[0], None, False
        if build:
            is_outdated = source in self._list_built(key) and source not in self._list_built(
                key, build.digest
            )
            may_keep = trusts_host and bool(self.states[source].get_image(image).id) and not is_outdated
            if not (may_keep or build.error):
                otherwise = self._make_build_step(source, [build])
                self._plan.fallbacks.setdefault(source, []).append(build)
                self._plan_bases(build, source, hosts)
        platform = next(filter(None, (need.platform for need in needs)), "")
        references = self._list_references(needs)
        obstacle = build.error.message if build and build.error else ""
        current.fetches.append(
            PullServiceImage(
                source, why, self.bundle.remote, image, platform, otherwise, may_keep, references, obstacle
            )
        )
        for host in (host for host in hosts if host != source):
            current.copies[host, image] = CopyImage(
                host, "all hosts run the same", self.bundle.remote, source, image, image, image
            )

    def _plan_same_image(self, need: Need, source: Source, *, is_of_version: bool = False) -> None:
        """Give a need's hosts the image of the source, under the image's own name where that is free."""
        has_data = not is_of_version and bool(list_own(self.kept_data, need.service))
        for host in need.hosts:
            state, plain = self.states[host], need.find_image(self.states, host)
            tagged = find_tagged_image(self.states, host, need)
            tag = find_kept_tag(state, need) or need.image
            is_moved = (host, tag) in self._plan.changed and (
                (need.image, need.machine) in self._renewed
                or (is_of_version and self._is_claimed(host, tag, source))
            )
            has_own = need.service not in self.moving and has_data and state.list_containers(need.service)
            if (
                tagged.id
                and not is_moved
                and (has_own or not need.runs)
                and tagged.content != source.image.content
            ):
                self._plan.notes.append(
                    f"{need.service} has another {need.image} on {host} than on {source.host}: --pull gives "
                    "all hosts the same"
                )
            elif is_moved or tagged.content != source.image.content:
                is_free = (
                    plain.content in ("", source.image.content)
                    and (host, need.image) not in self._plan.changed
                )
                tag = need.image if is_free or not need.runs else self._make_second_tag(need, source)
                self._plan_copy(need, source, host, tag)
            if tag != need.image:
                self._plan.tags[host][need.service] = [need.image, tag]

    def _make_second_tag(self, need: Need, source: Source) -> str:
        self._plan.notes.append(
            f"{need.service} keeps the {need.image} that it has on {source.host}, until you say --pull"
        )
        return f"{self.bundle.name}-{need.service}:kept-{source.image.content[-12:]}".lower()

    def _plan_copy(self, need: Need, source: Source, host: str, tag: str) -> None:
        if self.states[host].get_image(tag).content != source.image.content:
            if (
                own := self.states[host].get_image(make_release_tag(self.bundle.name, source.image.content))
            ).id:
                source = Source(host, own)
            may_pull = need.policy.may_pull and not self.archives.find_archive(need.image)
            why = f"{need.service} has it there"
            origin = need.image if may_pull else ""
            step = CopyImage(host, why, self.bundle.remote, source.host, source.image.id, tag, origin)
            # This comes first: a pull could make the source's store drop the image.
            self._rounds.setdefault(-1, _Round()).copies.setdefault((host, tag), step)
            self._plan.changed.add((host, tag))
            self._plan.expected[host, tag] = source.image.content

    def _list_built(self, key: Key, digest: str = "") -> list[str]:
        """Return the hosts on which a name means our build, of any sources or of those with this digest."""
        image, machine = key
        return [
            host
            for host, state in self.states.items()
            if state.machine == machine
            and (built := state.record["built"].get(image))
            and built == [digest or built[0], state.get_image(image).id]
        ]

    def _plan_build(self, key: Key, build: Build, hosts: Sequence[str]) -> None:
        (image, machine), current = key, self._list_built(key, build.digest)
        builder, number = self._builders[machine], self._find_round(key, build)
        if is_built := bool(
            not current or self.pull or build.is_volatile or self._has_new_base(builder, build)
        ):
            if build.error:
                raise build.error
            self._begin_round(key, number).builds.setdefault(builder, {})[build.service] = build
            self._note_changes(image, [builder])
            self._plan_bases(build, builder, hosts)
        source = builder if is_built or builder in current else current[0]
        content = self.states[source].get_image(image).content
        for host in (host for host in hosts if host != source):
            if is_built or host not in current or self.states[host].get_image(image).content != content:
                self._note_changes(image, [host])
                self._rounds.setdefault(number if is_built else -1, _Round()).copies[host, image] = CopyImage(
                    host, "all hosts run the same build", self.bundle.remote, source, image, image, ""
                )

    def _plan_bases(self, build: Build, builder: str, hosts: Sequence[str]) -> None:
        """Give the builder the bases that it lacks, and on which one of the image's ``hosts`` would build. No
        registry may have them."""
        if self.pull and not build.has_own_base:
            return
        for base in build.bases:
            if base in self.bundle.builds or "@" in base or self.states[builder].get_image(base).id:
                continue
            if source := next((host for host in hosts if self.states[host].get_image(base).id), ""):
                origin = base if base in self.states[source].record["pulled"] else ""
                why = f"{build.images[0]} is built on it"
                step = CopyImage(builder, why, self.bundle.remote, source, base, base, origin)
                self._rounds.setdefault(-1, _Round()).copies.setdefault((builder, base), step)

    def _has_new_base(self, builder: str, build: Build) -> bool:
        state = self.states[builder]
        used = state.record["bases"].get(build.images[0], {})
        return any(
            ((base, state.machine) in self._renewed and (builder, base) in self._plan.changed)
            or (base in used and state.get_image(base).content not in ("", used[base]))
            for base in build.bases
        )

    def _find_round(self, key: Key, build: Build) -> int:
        """Return the first round in which a build has its bases."""
        return max((self._renewed.get((base, key[1]), -1) + 1 for base in build.bases), default=0)

    def _begin_round(self, key: Key, number: int) -> _Round:
        self._renewed[key] = number
        return self._rounds.setdefault(number, _Round())

    def _note_changes(self, image: str, hosts: Iterable[str]) -> None:
        for host in hosts:
            self._plan.changed.add((host, image))
            state = self.states[host]
            if state.get_image(image).id not in (
                "",
                *state.record["own_images"],
                *state.record["built"].get(image, ()),
            ):
                self._plan.moved_tags.setdefault(image, []).append(host)

    def _make_build_step(self, host: str, builds: Sequence[Build]) -> BuildImages:
        why = "its base may be newer" if self.pull else "its sources may have changed"
        shipment = pack_builds(
            self.bundle.list_parts([builds[0].service])[0], list(self._add_contexts(builds))
        )
        return BuildImages(host, why, self.bundle.remote, builds, self.pull, shipment)

    def _add_contexts(self, builds: Iterable[Build]) -> Iterator[Build]:
        """Yield builds with those that Compose repeats for them, because they are their contexts."""
        for build in builds:
            yield build
            yield from self._add_contexts(self.bundle.builds[image] for image in build.contexts)
