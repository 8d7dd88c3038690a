"""Plans what a one-off container from the user's files needs: its image, and its data. Pure.

The plan changes no container, no file that one mounts, and no release. It leaves the service unplaced, so
that only its data binds a later `up`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from copy import deepcopy
from dataclasses import field, replace
from shlex import quote

from overweave.agent.model.mount_paths import is_anonymous
from overweave.agent.model.placement import OWN, Placement
from overweave.agent.model.releases import make_release_tag
from overweave.agent.project.files.staged_files import Staging
from overweave.agent.project.one_offs.lent_tags import LentTag
from overweave.core.errors import Refused, raise_refusals
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.core.image_names import normalise_image_name
from overweave.projects.data.stages import DataStages
from overweave.projects.data.steps import RenewPlace
from overweave.projects.images.plan import ImagePlan
from overweave.projects.reading.local_files import Tree
from overweave.projects.releases.history import find_history
from overweave.projects.releases.running import is_service_deployed
from overweave.projects.shipping.shipment import Shipment
from overweave.projects.steps.files import VerifyProject
from overweave.projects.steps.one_offs import KeepImages, ProvideData, ReturnTags
from overweave.projects.survey.facts import find_placement
from overweave.remote.steps import Stage, make_plan

from .decisions import Decisions
from .model import ProjectPlan
from .obstacles import ObstacleFinder
from .packing import Packer
from .records import plan_records
from .staging import describe_staging


@frozen
class OneOffPlan(ProjectPlan):
    """Once it is applied, the container can run on ``host`` from the ``image`` and the ``staging``, whose
    contents the ``files_to_stage`` have."""

    host: str = field(kw_only=True)
    image: str = field(kw_only=True)
    staging: Staging = field(kw_only=True, repr=False)
    files_to_stage: Tree = field(kw_only=True, repr=False)


def plan_one_off(decided: Decisions) -> OneOffPlan:
    """Plan for the only service of the decisions, on its only host. Raises `Refused`."""
    return _OneOffPlanner(decided).plan_one_off()


class _OneOffPlanner:
    def __init__(self, decided: Decisions) -> None:
        ((self._name, (self._host,)),) = decided.hosts.items()
        service = decided.bundle.services[self._name]
        # Compose runs in another folder, so the override must have the real path of each mount. A one-off
        # container publishes no port, and has a name of its own.
        mounts = {target: replace(mount, is_resolved=True) for target, mount in service.mounts.items()}
        self._service = replace(service, mounts=mounts, ports=(), container_name="", replicas=1)
        self._bundle = replace(decided.bundle, services={self._name: self._service})
        self._decided = replace(decided, bundle=self._bundle, data=replace(decided.data, named={}))
        self._states, self._state = decided.states, decided.states[self._host]
        self._is_deployed = is_service_deployed(decided.states, self._name)
        # It gets anonymous volumes of its own, which go with it.
        self._keys = [key for key in decided.data.list_keys(self._name) if not is_anonymous(key)]

    def plan_one_off(self) -> OneOffPlan:
        decided, remote, host = self._decided, self._bundle.remote, self._host
        finder = ObstacleFinder(self._bundle, self._states, [(host, self._name)], (), ())
        raise_refusals([*self._refuse_other_data(), *finder.list_refusals(decided.data, ())])
        shipment = Packer(decided).pack_host(host)
        unused = [key for key in self._keys if not self._state.get_data(key).users]
        staging, lent = describe_staging(decided, shipment, self._name, host, unused), self._find_lent_tags()
        image = decided.images.get_image(self._bundle, host, self._name)
        returns = Stage("tags", tuple(self._return_tags(lent)))
        check = VerifyProject(host, "a mistake must not leave anything", remote, shipment.services, shipment)
        keeping = (KeepImages(at, "the release needs it", remote, list(own)) for at, own in lent.items())
        return OneOffPlan(
            bundle=self._bundle,
            places=decided.places,
            preparation=make_plan(
                Stage("checks", (check,)),
                Stage("former images", tuple(keeping)),
                *decided.images.stages,
                returns,
            ),
            records=make_plan(*self._plan_records()),
            data_stages=DataStages(*(Stage(title, ()) for title in DataStages._fields)),
            rollout=make_plan(Stage("data", tuple(self._provide_data(shipment, staging)))),
            is_joint=False,
            guesses={},
            notes=[*self._bundle.notes, *decided.data.notes, *self._list_image_notes(lent)],
            containers=(),
            moving={},
            moves=(),
            files=(),
            variables=(),
            attachments=(),
            last_deployed=None,
            images=self._drop_lent_tags(lent),
            warnings=(),
            states=self._states,
            strategies={},
            unfollowed=(),
            demands=(),
            started=(),
            reasons={},
            changes_data=bool(decided.data.renewals),
            lost_hosts=(),
            outcomes={"run": [self._name]},
            host=host,
            image=self._make_own_tag(image) if image in lent.get(host, ()) else image,
            staging=staging,
            files_to_stage={staging["top"] + path: file for path, file in shipment.files.items()},
        )

    def _refuse_other_data(self) -> Iterator[Refused]:
        """Refuse what would change the data under a container, or move it."""
        data = self._decided.data
        touched = (*data.replaced, *data.restarted)
        if data.moves or any(self._states[host].list_containers(name) for host, name in touched):
            yield Refused(
                f"your files give {self._name} other data than it has, and only `up` changes that",
                hint=f"`overweave up -p {self._bundle.name} {quote(self._name)}` does, or says what it needs",
            )

    def _plan_records(self) -> Iterator[Stage]:
        records = {host: state.record for host, state in self._states.items()}
        yield from plan_records(
            self._bundle,
            self._states,
            self._make_placement(),
            self._decided.data,
            {host: record["kept_images"] for host, record in records.items()},
            {host: record["started"] for host, record in records.items()},
        )

    def _make_placement(self) -> Placement:
        """Return the last placement, with the data that has its valid copy here from now on."""
        last, intent = find_placement(self._states), self._decided.intent
        placement = deepcopy(last)
        for key in self._keys:
            place, former = self._decided.data.settled.get(key), last["data"].get(key)
            is_renewed = any(renewal.key == key for renewal in self._decided.data.renewals)
            if not place or (former and former["hosts"] == place["hosts"] and not is_renewed):
                continue
            placement["data"][key] = place = deepcopy(place)
            # No later step marks the copies that this one replaces.
            left = (host for host, own in self._decided.data.left if own == key)
            place["outdated"] = sorted({*place["outdated"], *left})
            if self._is_deployed:
                # A return to the running release must not seem to drop a mount.
                place["mounts"] = former["mounts"] if former else []
        placement["is_down"] = last["is_down"] or not last["services"]
        placement["builders"] = intent.list_builders(last)
        if placement != last or any(state.record["placement"] != last for state in self._states.values()):
            placement |= {"serial": last["serial"] + 1, "written": intent.time}
        return placement

    def _provide_data(self, shipment: Shipment, staging: Staging) -> Iterator[RenewPlace | ProvideData]:
        remote, renewals = self._bundle.remote, self._decided.data.renewals
        for host, key, sets_aside in renewals:
            yield RenewPlace(host, "you have said so", remote, key, sets_aside)
        writable = [mount["path"] for mount in staging["mounts"] if mount["is_writable"]]
        keys = [key for key in self._keys if renewals or self._state.record["data"].get(key) != OWN]
        if writable or keys:
            why = "`up` must find what the command writes"
            yield ProvideData(
                self._host, why, remote, self._name, shipment, writable, keys, self._is_deployed
            )

    def _find_lent_tags(self) -> dict[str, dict[str, LentTag]]:
        """Return the names of the release's images that a pull or a build is going to move, by host."""
        versions = find_history(self._states)["running"].values()
        used = {name for version in versions for name in version["names"]}
        used.update(name for state in self._states.values() for name in state.named_images.values())
        used = {normalise_image_name(name) for name in used if name}
        images = self._decided.images
        builds = (*images.builds.items(), *images.fallbacks.items())
        further = ((host, tag) for host, own in builds for b in own for tag in b.images)
        moved = group_by_key(
            (host, name)
            for host, name in sorted({*images.changed, *further})
            if normalise_image_name(name) in used and self._states[host].get_image(name).id
        )
        return {host: {name: self._describe_tag(host, name) for name in own} for host, own in moved.items()}

    def _describe_tag(self, host: str, name: str) -> LentTag:
        state = self._states[host]
        return LentTag(
            image=state.get_image(name).id,
            built=state.record["built"].get(name),
            bases=state.record["bases"].get(name),
            pulled=state.record["pulled"].get(name),
        )

    def _return_tags(self, lent: Mapping[str, Mapping[str, LentTag]]) -> Iterator[ReturnTags]:
        for host, own in lent.items():
            successors = {name: self._make_own_tag(name) for name in own}
            yield ReturnTags(host, "only `up` changes the release", self._bundle.remote, own, successors)

    def _make_own_tag(self, image: str) -> str:
        """Return the tag of the image that the user's files give a name. It looks like that of a release, so
        that it goes with the next one that does not have the image."""
        return make_release_tag(self._bundle.name, hashlib.sha256(f"run {image}".encode()).hexdigest())

    def _drop_lent_tags(self, lent: Mapping[str, Mapping[str, LentTag]]) -> ImagePlan:
        """Return the plan for the images as the user is to see it: a tag that comes back has not moved."""
        images, names = self._decided.images, {name for own in lent.values() for name in own}
        return replace(
            images,
            moved_tags={name: hosts for name, hosts in images.moved_tags.items() if name not in names},
        )

    def _list_image_notes(self, lent: Mapping[str, Mapping[str, LentTag]]) -> Iterator[str]:
        yield from dict.fromkeys(self._decided.images.notes)
        if lent and self._decided.intent.pull:
            deploy = f"`overweave up -p {self._bundle.name} --pull`"
            yield f"only this command gets a newer image; {deploy} deploys it"
