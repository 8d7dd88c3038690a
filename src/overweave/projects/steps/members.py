"""The step that keeps a member of a set from stopping before its fellows are healthy."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from overweave.agent.project.readiness.members import await_members
from overweave.core.errors import DeadlineExceeded
from overweave.core.frozen import frozen
from overweave.core.grouping import group_by_key
from overweave.remote.steps.context import StepContext

from .base import ProjectStep, explain_failure

Member = tuple[str, str]
"""A service and one of its hosts."""
HINT = "no further member was stopped. Mend this one, and run the same command again"


def describe_members(members: Iterable[Member]) -> str:
    """Return some members in the form "db on a, b; arbiter on c"."""
    return "; ".join(f"{service} on {', '.join(hosts)}" for service, hosts in group_by_key(members).items())


@frozen
class AwaitMembers(ProjectStep):
    """Wait until all ``members`` pass their health checks at one time. It works on all their hosts, and is
    listed under one.

    - ``listening``: the services that must take connections, unless they have a health check.
    - ``stopping``: the healthy members that stop next.
    - ``away``: their fellows that won't serve meanwhile. With any, the run needs --risk-quorum.
    """

    members: Sequence[Member]
    seconds: float
    listening: Collection[str] = ()
    stopping: Sequence[Member] = ()
    away: Sequence[Member] = ()
    is_announced = True

    @property
    def endangers(self) -> tuple[str, ...]:
        if not (self.away or self.stopping[1:]):
            return ()
        how = f"without {describe_members(self.away)}" if self.away else "together"
        return (f"{describe_members(self.stopping)} ({how})",)

    def __str__(self) -> str:
        then = f", before {describe_members(self.stopping)} may stop" if self.stopping else ""
        return f"wait for the health of {describe_members(self.members)}{then}"

    def run(self, context: StepContext) -> None:
        services = group_by_key((host, service) for service, host in self.members)
        end = context.clock.monotonic() + 2 * self.seconds

        def await_host(host: str) -> bool:
            return self.project.call(
                context, host, await_members, services[host], [*self.listening], self.seconds
            )

        with explain_failure(HINT):
            # One may have fallen ill during the wait for another.
            while not all(context.each(services, await_host).values()):
                if context.clock.monotonic() > end:
                    raise DeadlineExceeded(
                        f"{describe_members(self.members)} are never healthy at the same time", hint=HINT
                    )
