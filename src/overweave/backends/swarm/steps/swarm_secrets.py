"""Steps on a swarm's secrets: its CA, its join tokens and its unlock key."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field
from functools import partial

from overweave.core.command import Secret, change_script
from overweave.core.errors import EngineError
from overweave.core.frozen import frozen
from overweave.core.protocols import Engine, Json
from overweave.remote.ask_systemd import ASK_SYSTEMD
from overweave.remote.facts.installed import boot_unit
from overweave.remote.facts.swarm import nodes as swarm
from overweave.remote.facts.swarm.nodes import Cluster, SwarmFacts
from overweave.remote.steps.base import HostStep, SwarmChange, abbreviate_names, no_undo
from overweave.remote.steps.context import StepContext
from overweave.remote.steps.remedy import Phase, Remedy
from overweave.remote.steps.swarm import SWARM_WAIT_SECONDS

from .nodes import try_gather_nodes, try_versioned_update

RERUN_BOOT_UNIT_SCRIPT = f"""\
{ASK_SYSTEMD}state=$(ask_systemd show -p UnitFileState --value "$1") || exit
[ "$state" != enabled ] || systemctl --no-block restart "$1"
"""
CA_ROTATION_SECONDS = 120.0
"""Managers renew the certificates of 30 nodes at a time, and check every 3 s (swarmkit)."""


class Renewal(HostStep):
    """The base of the steps that rotate a secret of the swarm. They run on a manager's ``host``."""

    undo = no_undo("the former secret is no longer trusted")


@frozen
class RenewCa(Renewal):
    """Rotate the swarm's CA and the certificates of all nodes. ``nodes`` is their number."""

    nodes: int

    def __str__(self) -> str:
        return f"renew the swarm's certificate authority, and the certificates of its {self.nodes} nodes"

    def run(self, context: StepContext) -> None:
        """Start the rotation and wait until all nodes have a new certificate. If a rotation is already under
        way, only wait: a second would be of no use."""
        engine = context.engine(self.host)
        before = swarm.gather_nodes(engine)
        if not before.cluster.rotating:
            before = _update_swarm_spec(engine, _build_ca_rotation_spec, context)
        reported = len(before.nodes) + 1
        timeout_message = f"not all nodes have a certificate of the new CA after {CA_ROTATION_SECONDS:g} s"
        names = ""

        def describe_pending_nodes() -> str:
            """Report the CA rotation's progress. Return "" once it is complete, else a timeout message with
            the nodes that still have an old certificate."""
            nonlocal reported, names
            # Managers may elect another leader while they take their new certificates.
            if (facts := try_gather_nodes(engine)) is None:
                return timeout_message + names
            nodes, cluster = facts.nodes.values(), facts.cluster
            pending_nodes = [node.name for node in nodes if node.authority == before.cluster.authority]
            names = f": {abbreviate_names(pending_nodes)}" if pending_nodes else ""
            if len(pending_nodes) < reported:
                reported = len(pending_nodes)
                context.progress(
                    self.host, f"{len(nodes) - reported} of {len(nodes)} nodes have their new certificate"
                )
            renewed = not cluster.rotating and all(node.authority == cluster.authority for node in nodes)
            return "" if renewed else timeout_message + names

        context.wait_out(
            describe_pending_nodes,
            CA_ROTATION_SECONDS,
            hint="the swarm goes on by itself when they answer, and the same command waits for it again; "
            "remove nodes that are gone for good with `docker node rm` on a manager",
        )


@frozen
class RenewJoinTokens(Renewal):
    """A plan step that rotates the tokens with which nodes join the swarm."""

    def __str__(self) -> str:
        return "renew the swarm's join tokens"

    def run(self, context: StepContext) -> None:
        _update_swarm_spec(
            context.engine(self.host), lambda cluster: dict(cluster.spec), context, join_tokens=True
        )


@frozen
class ChangeAutolock(SwarmChange):
    """Turn the swarm's autolock on or off.

    - ``host``: a manager's host, through which the request is sent.
    - ``on``: whether all managers are to wait for the unlock key when they start.
    """

    on: bool

    def __str__(self) -> str:
        if self.on:
            return "lock the swarm's managers: when they start, they wait for the unlock key"
        return "let the swarm's managers start without an unlock key"

    def run(self, context: StepContext) -> None:
        _update_swarm_spec(
            context.engine(self.host), lambda cluster: _build_autolock_spec(cluster, on=self.on), context
        )


@frozen
class RenewUnlockKey(Renewal):
    """A plan step that rotates the key that unlocks the managers of an autolocked swarm."""

    def __str__(self) -> str:
        return "renew the swarm's unlock key"

    def run(self, context: StepContext) -> None:
        _update_swarm_spec(
            context.engine(self.host), lambda cluster: dict(cluster.spec), context, unlock_key=True
        )


@frozen
class UnlockSwarm(SwarmChange):
    """Unlock the swarm manager on a host, with a saved key or with the key from another manager.

    - ``via``: the host of the other manager, which is asked for the key only when this step runs; "" if a
      saved key is used.
    - ``key``: the saved unlock key; None to ask the other manager.
    """

    via: str = ""
    key: Secret | None = field(default=None, repr=False)

    def __str__(self) -> str:
        return f"unlock its manager with {f'the key from {self.via}' if self.via else 'the saved key'}"

    @property
    def remedy(self) -> Remedy:
        return Remedy(Phase.UNLOCKING, self.host)

    def run(self, context: StepContext) -> None:
        """Unlock the manager if it is locked, wait until it is active, and have the containers started that
        Docker gave up on meanwhile."""
        engine = context.engine(self.host)
        if swarm.fetch_membership(engine).state != swarm.LOCKED:
            return
        try:
            engine.unlock_swarm(self.key or context.engine(self.via).unlock_key())
        except EngineError as e:
            e.hint = (
                "the key may have been renewed: "
                "`overweave swarm-unlock-key` reads it from an unlocked manager"
            )
            raise
        context.wait(
            lambda: swarm.fetch_membership(engine).active,
            SWARM_WAIT_SECONDS,
            "the engine has not rejoined its swarm",
            hint="see `journalctl -u docker` on the host: can it reach TCP 2377 of another manager?",
        )
        # By now Docker has given up starting its containers on the swarm's networks, and our unit may
        # have, too.
        context.do(self.host, change_script(RERUN_BOOT_UNIT_SCRIPT, boot_unit.UNIT))


def _build_autolock_spec(cluster: Cluster, *, on: bool) -> Mapping[str, Json]:
    encryption_config = cluster.spec.get("EncryptionConfig") or {}
    return {**cluster.spec, "EncryptionConfig": {**encryption_config, "AutoLockManagers": on}}


def _update_swarm_spec(
    engine: Engine, build_spec: Callable[[Cluster], Mapping[str, Json]], context: StepContext, **renew: bool
) -> SwarmFacts:
    """Replace the swarm's specification with the result of ``build_spec``, retrying after a concurrent
    change, and return the swarm's facts from before.

    ``renew`` has the flags that also rotate the join tokens or the unlock key.
    """

    def try_update() -> SwarmFacts | None:
        """Read and update the swarm once. Return its former facts, or None after a version conflict."""
        facts = swarm.gather_nodes(engine)
        update = partial(engine.change_cluster, facts.cluster.version, build_spec(facts.cluster), **renew)
        return facts if try_versioned_update(update) else None

    return context.wait(try_update, SWARM_WAIT_SECONDS, "somebody else keeps changing the swarm")


def _build_ca_rotation_spec(cluster: Cluster) -> Mapping[str, Json]:
    """Return the specification that rotates the CA as `docker swarm ca --rotate` does: with a higher
    ForceRotate, and without a signing certificate."""
    ca_config = cluster.spec.get("CAConfig") or {}
    kept = {key: value for key, value in ca_config.items() if key not in ("SigningCACert", "SigningCAKey")}
    return {**cluster.spec, "CAConfig": kept | {"ForceRotate": (ca_config.get("ForceRotate") or 0) + 1}}
