"""`make_change` as runbooks written for 0.1.0 call it."""

from __future__ import annotations

from collections.abc import Collection

from overweave.core.model import Fleet
from overweave.overlay.session import Session

from .run import AddServers, Planned, RemoveServer, ReplaceServer, ServerChangeRequest, plan_change


def make_change(
    session: Session,
    wanted: Fleet,
    *,
    add: str | None = None,
    remove: str = "",
    replace_by: str | None = None,
    gone: Collection[str] = (),
) -> Planned:
    """Plan adding, removing or replacing store servers, for runbooks written against Overweave 0.1.0.

    - ``wanted``: the fleet as the inventory describes it.
    - ``add``: comma-separated hosts that get a server; "" lets Overweave choose one.
    - ``remove``: the host that loses its server.
    - ``replace_by``: the host that takes over the removed server; "" lets Overweave choose.
    - ``gone``: the names and addresses of a dead host, given in place of ``remove``.
    """
    return plan_change(
        session, wanted, build_request(add=add, remove=remove, replace_by=replace_by, gone=gone)
    )


def build_request(
    *, add: str | None = None, remove: str = "", replace_by: str | None = None, gone: Collection[str] = ()
) -> ServerChangeRequest:
    """Convert the keyword arguments of `make_change` to a request to add, remove or replace servers."""
    if replace_by is not None:
        return ReplaceServer(remove, gone, replace_by)
    if add is not None:
        return AddServers.listed(add)
    return RemoveServer(remove, gone)
