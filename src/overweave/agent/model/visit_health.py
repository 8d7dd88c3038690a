"""The rule for visits: which answers, silences and certificates are faults. Pure."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from .host_health import CERTIFICATE, UNANSWERED, UNEXPECTED, Ailment
from .visits import Visit

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

DAY_SECONDS = 86400
EXPIRY_SECONDS, EXPIRY_SHARE = 14 * DAY_SECONDS, 1 / 5
"""A certificate is worth a warning once less than both are left. Programs renew theirs at a third."""


def judge_visits(visits: Sequence[Visit], host: str, now: float) -> Iterator[tuple[Visit, Ailment]]:
    """Yield each of a host's visits that has something wrong, with that. ``host`` goes into the URLs."""
    for visit in visits:
        url = visit.format_url(host)
        # A container of `docker run` may have a route, too.
        service = visit.service if visit.project else ""
        owner = f"project {visit.project} " if visit.project else f"container {visit.service} "
        subject = "" if service else owner
        for check, is_error, problem in _find_visit_problems(visit, url, visits, now):
            ailment = Ailment(check, is_error, visit.project, service, subject + problem)
            yield visit, ailment._replace(container=visit.container, path=url, may_heal=check != CERTIFICATE)


def _find_visit_problems(
    visit: Visit, url: str, visits: Sequence[Visit], now: float
) -> Iterator[tuple[str, bool, str]]:
    """Yield the name of each check that a visit fails, whether that is an error, and the problem."""
    if visit.is_listed:
        if mismatch := visit.describe_mismatch():
            yield UNEXPECTED, True, f"fails a listed visit: {url} {mismatch}"
        yield from _judge_certificate(visit, url, now)
    elif visit.answer.wants_name:
        if not visit.proxy:
            yield UNANSWERED, False, f"turns away a visit without a name: {url} {visit.describe_answer()}"
    elif not (visit.is_answered or _is_silence_harmless(visit, visits)):
        state = "no longer serves visitors" if visit.has_answered else "has not served a visitor yet"
        yield UNANSWERED, visit.has_answered, f"{state}: {url} {visit.describe_answer()}"


def _is_silence_harmless(visit: Visit, visits: Sequence[Visit]) -> bool:
    """Return whether the other visits to a container explain why one has no good answer. A server need not
    answer for each name on each port."""
    good = [other for other in visits if other.is_answered and other.container == visit.container]
    schemes = {other.scheme for other in good if (other.name, other.path) == (visit.name, visit.path)}
    if visit.has_answered:
        # The route has been taken off plain HTTP.
        return visit.is_unrouted and visit.scheme == "http" and "https" in schemes
    if visit.is_routed:
        # Traefik's own 404 is that of all programs in Go.
        return bool(schemes) or visit.is_unrouted
    return bool(visit.proxy) or any(other.port == visit.port for other in good)


def _judge_certificate(visit: Visit, url: str, now: float) -> Iterator[tuple[str, bool, str]]:
    expiry, lifetime = visit.answer.expiry, visit.answer.lifetime
    if visit.answer.lacks_name and expiry >= now:
        # Only a balancer that checks nothing takes a self-signed one, whatever its name.
        yield CERTIFICATE, lifetime > 0, f"shows a certificate of another name at {url}"
    elif expiry and expiry - now < min(EXPIRY_SECONDS, EXPIRY_SHARE * lifetime or EXPIRY_SECONDS):
        date = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(expiry))
        verb = "has expired" if expiry < now else "expires"
        yield CERTIFICATE, expiry < now, f"has a certificate for {url} that {verb} on {date}"
