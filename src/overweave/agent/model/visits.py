"""A visit is one HTTP or HTTPS request to a published port. These are its types, which the tool shares."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypedDict

if TYPE_CHECKING:
    from .placement import VisitSettings

DEFAULT_PORTS = {"http": 80, "https": 443}
SCHEMES = tuple(DEFAULT_PORTS)
YOUNG_SECONDS = 30.0
"""A container may still be starting for so long, whoever has started it."""
HUNG_UP, TLS_FAILURE = "closes the connection without an answer", "fails in TLS"
REFUSED, UNREACHABLE = "refuses the connection", "can't be reached"
BEFORE_SWITCH, AFTER_SWITCH = "before the switch", "after the switch"
STEADY_STATUS = 500
"""Only an application that has started gives this answer. Any other failure may be that of a slow start."""
DECLINING_STATUS = 503
"""That of a slow start, and also of a maintenance page."""
WRONG_NAME_STATUSES = (400, 421)
LIMIT_STATUSES = (429, 503)
"""Those of a limit on the rate of requests. 503 is nginx's."""


class ListedVisit(NamedTuple):
    """A visit that the inventory lists. It goes to the hosts that publish ``port``, and never to ``name``.

    - ``statuses``: those that pass; without any, all below 400 do.
    - ``project``, ``service``: who publishes the port; "" for any.
    - ``networks``: if the project is not known, the publisher must be on one of these.
    """

    scheme: str
    name: str
    port: int
    path: str = "/"
    statuses: Sequence[int] = ()
    text: str = ""
    project: str = ""
    service: str = ""
    networks: Sequence[str] = ()

    @property
    def url(self) -> str:
        return f"{self.scheme}://{format_authority(self.scheme, self.name, self.port)}{self.path}"


class Route(NamedTuple):
    """A host name and a path that a service asks a ``proxy`` for, which must be on one of its
    ``networks``."""

    proxy: str
    name: str
    path: str = "/"
    networks: Sequence[str] = ()


class Site(NamedTuple):
    """What stays the same of a visit from host to host, and from release to release. A project's record has
    those that have answered, each with the last ``release`` of that project in which it did."""

    project: str
    service: str
    scheme: str
    name: str
    path: str
    port: int
    inner_port: int
    release: int = 0

    def is_same(self, other: Site) -> bool:
        """Return whether visitors get there in the same way, or only the host's port differs."""
        if (self.project, self.scheme, self.name, self.path) != (other.project, *other[2:5]):
            return False
        return self.port == other.port or (self.service, self.inner_port) == (other.service, other.inner_port)


class Answer(NamedTuple):
    """What a visit has got.

    - ``status``: 0 for no answer. ``problem`` then says why, as in "refuses the connection".
    - ``has_text``: the body has the text that was looked for.
    - ``expiry``: the end of the certificate, in seconds since the epoch; 0 if that is unknown.
    - ``lifetime``: its length in seconds; 0 if it is self-signed, so that nothing is likely to renew it.
    - ``lacks_name``: the certificate is for other names than the one that was asked for.
    - ``server``: the program that the response names, in lower case.
    - ``is_blank``: it is the empty 200 with which Caddy answers for a site that it lacks.
    - ``wants_name``: the visit had no name, and the server has turned it away on purpose.
    - ``needs_proxy_line``: the server has answered only after a header of the PROXY protocol.
    """

    status: int = 0
    problem: str = ""
    has_text: bool = False
    expiry: float = 0
    lifetime: float = 0
    lacks_name: bool = False
    server: str = ""
    is_blank: bool = False
    wants_name: bool = False
    needs_proxy_line: bool = False


class Visit(NamedTuple):
    """A request to a port of this host, and its ``answer``.

    - ``project``, ``service``: whose site it is. Behind a ``proxy`` that routes by labels, that is not the
      ``container`` which publishes the port.
    - ``address``: the one to which the port is bound; ``inner_port`` is the container's.
    - ``name``: the host name that is asked for; "" for none.
    - ``statuses``, ``text``: what a listed visit expects.
    - ``has_answered``: it has had a good answer before this one.
    - ``host_address``: how the user calls its host, which only the tool knows.
    - ``namespace``: the path of the container's network namespace; "" if it can't be called there.
    - ``caller``: "" for a request to the host's port. Else it comes from this loopback address of the
      container itself, so that the server takes it for another visitor's.
    """

    project: str
    service: str
    container: str
    container_id: str
    address: str
    port: int
    inner_port: int
    scheme: str
    name: str = ""
    path: str = "/"
    proxy: str = ""
    is_listed: bool = False
    statuses: Sequence[int] = ()
    text: str = ""
    has_answered: bool = False
    host_address: str = ""
    namespace: str = ""
    caller: str = ""
    answer: Answer = Answer()

    @classmethod
    def decode(cls, row: Sequence[Any]) -> Visit:
        return cls._make((*row[:-1], Answer(*row[-1])))

    @property
    def site(self) -> Site:
        return Site(self.project, self.service, self.scheme, self.name, self.path, self.port, self.inner_port)

    @property
    def is_routed(self) -> bool:
        """Whether it asks a proxy for a name or a path that labels have given it."""
        return bool(self.proxy) and not self.is_listed and (self.name, self.path) != ("", "/")

    @property
    def is_unrouted(self) -> bool:
        """Whether the proxy has answered that it knows no such route. Traefik does that for a service that it
        does not see, or that is not healthy."""
        return self.answer.is_blank or (self.is_routed and self.answer.status == 404 and self.answer.has_text)

    @property
    def is_misdirected(self) -> bool:
        """Whether nobody has listed it, and the server does not take its name. A repetition tells no more,
        and Django mails each to its admins."""
        return not self.is_listed and (self.answer.wants_name or self.answer.status in WRONG_NAME_STATUSES)

    @property
    def may_be_limited(self) -> bool:
        """Whether it has failed as it would by a limit on the rate of requests."""
        return self.answer.status in LIMIT_STATUSES and not self.is_passed

    @property
    def is_answered(self) -> bool:
        """Whether it has a good answer. That may be a redirect, a login page or a 404."""
        return 0 < self.answer.status < 500 and not self.is_unrouted

    @property
    def is_passed(self) -> bool:
        """Whether it has the expected answer or, if it is not listed, a good one."""
        return not self.describe_mismatch() if self.is_listed else self.is_answered

    @property
    def has_expected_status(self) -> bool:
        status = self.answer.status
        return status in self.statuses if self.statuses else 0 < status < (400 if self.is_listed else 500)

    @property
    def is_local(self) -> bool:
        """Whether only its own host can call the port."""
        return self.address == "::1" or self.address.startswith("127.")

    @property
    def is_on_all_addresses(self) -> bool:
        return self.address in ("0.0.0.0", "::")  # noqa: S104

    def format_url(self, host: str) -> str:
        """Return the URL that a visitor would type, given the name of the visit's host."""
        name = self.name or ((self.host_address or host) if self.is_on_all_addresses else self.address)
        return f"{self.scheme}://{format_authority(self.scheme, name, self.port)}{self.path}"

    def describe_answer(self) -> str:
        """Return the answer as a predicate for the URL."""
        if self.answer.is_blank:
            return "answers with an empty page, as Caddy does if it has no such site"
        if self.is_unrouted:
            return "answers 404, as the proxy does if it has no such route"
        return f"answers {self.answer.status}" if self.answer.status else self.answer.problem

    def describe_mismatch(self) -> str:
        """Return how the answer to a listed visit differs from the expected one; "" if it does not."""
        status = self.answer.status
        if self.answer.is_blank:
            return self.describe_answer()
        if not self.has_expected_status:
            expected = " or ".join(map(str, self.statuses))
            return self.describe_answer() + (f", and not {expected}" if status and expected else "")
        if self.text and not self.answer.has_text:
            return f"{self.describe_answer()} without the text '{self.text}'"
        return ""


def format_authority(scheme: str, name: str, port: int) -> str:
    """Return a host and a port as a URL has them."""
    return (f"[{name}]" if ":" in name else name) + ("" if port == DEFAULT_PORTS.get(scheme) else f":{port}")


class StandbyVerdict(NamedTuple):
    """The tool's answer to a host that asks about the visits `BEFORE_SWITCH`, or `AFTER_SWITCH`. If they have
    failed, it has the ``problem``."""

    is_pending: bool
    problem: str = ""
    hint: str = ""


class VisitOrder(TypedDict, total=False):
    """Which visits a host is to make.

    - ``projects``: without this key, all that have a record or ``settings``.
    - ``networks``: also the Compose projects that have a container on one of these.
    - ``sites``: also these; the fields of each `Site`.
    - ``settings``: by project, in place of the recorded ones.
    - ``is_patient``: a site that has never answered gets as much time as the others.
    - ``samples_replicas``: repeat those that pass, if their project has replicas. One may be bad.
    - ``replicas``: do so for these projects instead, each with the most containers of a service.
    - ``only``: no other sites than these.
    """

    projects: list[str]
    networks: list[str]
    sites: list[list[Any]]
    settings: dict[str, VisitSettings]
    is_patient: bool
    samples_replicas: bool
    replicas: dict[str, int]
    only: list[list[Any]]
