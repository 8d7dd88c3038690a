"""Steps on the store as a whole: its keys, and who may use it."""

from __future__ import annotations

from dataclasses import field

from overweave.backends.cluster_store.facts.credentials import AGENT_RULES, ENGINE_RULES, Credentials
from overweave.core.errors import StoreError
from overweave.core.frozen import frozen
from overweave.remote.steps.base import HostStep, Repair, no_undo
from overweave.remote.steps.context import StepContext

from .clients import get_consul, ignore_store_errors

TOKEN_WAIT_SECONDS = 20.0


@frozen
class KeyWrite:
    """A key of the store, with its old and its new value. None means that the key does not exist."""

    key: str
    old: bytes | None
    new: bytes | None


@frozen
class PutKeys(Repair):
    """Apply ``writes`` to the cluster store in order, each only if the key still has its expected old
    value. ``does`` is the step's short description in the plan."""

    does: str
    writes: tuple[KeyWrite, ...] = field(repr=False)

    def __str__(self) -> str:
        return self.does

    def run(self, context: StepContext) -> None:
        """Write each key by compare-and-swap, and raise `StoreError` if somebody else has changed one.

        Keys that an interrupted run has written are right and stay: the next run goes on after them.
        """
        for write in self.writes:
            context.cancel.check()
            swapped = context.store.swap(write.key, write.old, write.new)
            if not swapped and context.store.get(write.key) != write.new:
                raise StoreError(
                    f"somebody else has changed {write.key} in the store in the meantime",
                    hint="run the same command again: it goes on with what is still missing",
                )


@frozen
class GrantAccess(HostStep):
    """Create Consul's ACL tokens for its agents and for the Docker engines, and set its gossip encryption
    key, all from ``credentials``."""

    credentials: Credentials = field(repr=False)

    def __str__(self) -> str:
        return "restrict the store to the fleet's agents and engines"

    def run(self, context: StepContext) -> None:
        """Create Consul's ACL tokens for agents and Docker engines, and set its gossip encryption key."""
        grant_store_access(self.credentials, context)

    undo = no_undo("no single host can roll back the store of the whole fleet")


def grant_store_access(credentials: Credentials, context: StepContext) -> None:
    """Create the ACL tokens of Consul's agents and of the Docker engines, and set Consul's gossip encryption
    key.

    This first waits for the management token, which a leader knows only a moment after its election. Raises
    `DeadlineExceeded` if that takes too long, and `StoreError` if Consul refuses.
    """
    is_token_accepted = ignore_store_errors(lambda: get_consul(context).admits(credentials.strongest_token))
    timeout_message, hint = (
        "the store does not know its management token",
        f"see `{context.logs}` on its host",
    )
    context.wait(is_token_accepted, TOKEN_WAIT_SECONDS, timeout_message, hint, longest=0.1)
    get_consul(context).grant("overweave-agent", AGENT_RULES, credentials.agent)
    get_consul(context).grant("overweave-engine", ENGINE_RULES, credentials.engine)
    get_consul(context).gossip_with(credentials.gossip)
