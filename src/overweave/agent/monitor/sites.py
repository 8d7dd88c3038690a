"""What the metrics say of visits, for the monitor and for `check`. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence

    from overweave.agent.model.visits import Visit

MAX_SITES, MAX_URL_LENGTH = 50, 300


class SiteFigure(NamedTuple):
    """How a URL does. ``expiry`` is that of a listed visit's certificate; 0 for none."""

    project: str
    url: str
    is_ok: bool
    expiry: float = 0.0

    @classmethod
    def decode(cls, row: Any) -> SiteFigure:
        """Raises `TypeError` and `ValueError`."""
        project, url, is_ok, expiry = row
        return cls(str(project), str(url), bool(is_ok), float(expiry))


def shorten_url(url: str) -> str:
    """Return a URL as a label has it. Its query may hold a token, and the metrics need no login."""
    return url.partition("?")[0][:MAX_URL_LENGTH]


def list_site_figures(visits: Iterable[Visit], host: str, failed_urls: Container[str]) -> list[SiteFigure]:
    """Return a figure for each of a host's URLs that passes, or is among the shortened ``failed_urls``.

    That leaves out those which have never answered or are not repeated, and excused or accepted failures.
    """
    figures: dict[tuple[str, str], SiteFigure] = {}
    for visit in sorted(visits, key=lambda visit: not visit.is_listed):
        url = shorten_url(visit.format_url(host))
        if (visit.is_passed and not visit.is_misdirected) or url in failed_urls:
            expiry = visit.answer.expiry if visit.is_listed else 0.0
            figure = SiteFigure(visit.project, url, url not in failed_urls, expiry)
            figures.setdefault((visit.project, url), figure)
    return sorted(figures.values(), key=lambda figure: figure.is_ok)[:MAX_SITES]


def list_site_samples(
    sites: Sequence[SiteFigure],
) -> dict[str, list[tuple[Iterable[tuple[str, str]], float]]]:
    """Return, by metric, the labels and the value of each series."""
    labelled = [((("project", site.project), ("url", site.url)), site) for site in sites]
    return {
        "visit_ok": [(labels, int(site.is_ok)) for labels, site in labelled],
        "certificate_expiry_timestamp_seconds": [(labels, s.expiry) for labels, s in labelled if s.expiry],
    }
