"""New certificates and join tokens for a swarm. Pure."""

from __future__ import annotations

from overweave.core.engine_versions import version
from overweave.core.errors import Refused
from overweave.remote.facts.fleet import FleetFacts
from overweave.remote.steps import Plan, RenewCa, RenewJoinTokens, Stage, make_plan, some

from .managers import ASKED, manager_of

FIRST_WITH_ROTATION = (17, 6)


def certificates(facts: FleetFacts) -> Plan:
    """A new CA, and a new certificate for every node, also for nodes outside the fleet. No engine
    restarts.

    Raises `Refused` if the rotation could not finish, or if the swarm uses an external CA.
    """
    manager, swarm = manager_of(facts)
    if old := [n for n, e in facts.engines.items() if e.running and version(e.version) < FIRST_WITH_ROTATION]:
        raise Refused(
            f"the engine of {some(old)} is too old to change the certificate authority",
            hint="upgrade it to Docker 17.06 or later",
        )
    if swarm.cluster.external:
        raise Refused(
            f"the certificates of this swarm come from an external CA, {swarm.cluster.external}",
            hint="whoever runs it can rotate them: `docker swarm ca --rotate --external-ca … --ca-cert …`",
        )
    if silent := [node for node in swarm.nodes.values() if not node.ready]:
        raise Refused(
            f"these nodes don't answer, so they would get no new certificate: {some(n.name for n in silent)}",
            hint="start them; if one is gone for good, `fab remove-host HOST --dead`",
        )
    why = "a rotation is already under way" if swarm.cluster.rotating else ASKED
    return make_plan(Stage("authority", (RenewCa(manager, why, len(swarm.nodes)),)))


def join_tokens(facts: FleetFacts) -> Plan:
    """The old tokens stop working for new nodes; members stay. Raises `Refused` without a leader."""
    manager, _ = manager_of(facts)
    return make_plan(Stage("tokens", (RenewJoinTokens(manager, ASKED),)))
