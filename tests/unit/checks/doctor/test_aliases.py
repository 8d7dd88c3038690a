"""Doctor's finding about a DNS name that several Compose projects use."""

from __future__ import annotations

from dataclasses import replace

import pytest
from tests.unit.checks.doctor.overlay import Overlay, make_attachment

from overweave.checks.doctor.checks import run_doctor_checks
from overweave.core.findings import Severity
from overweave.remote.facts.docker.attachments import EndpointNames, parse_attachments


def make_compose_attachment(number, project, service, **changes):
    name = f"{project}-{service}-{number}"
    return make_attachment(number, container=name, project=project, service=service, **changes)


def find_alias_conflicts(*attachments, aliases=None, hostname=""):
    """Return the alias findings, given the attachments of host1, host2 and host3."""
    overlay = Overlay()
    overlay.attachments |= dict(enumerate(attachments, 1))
    names = {
        endpoint: EndpointNames(frozenset(own), [*own], hostname) for endpoint, own in (aliases or {}).items()
    }
    live = replace(overlay.live(), aliases=names)
    return [fault.finding for fault in run_doctor_checks(live) if fault.finding.check == "endpoints.aliases"]


def test_service_name_shared_by_two_projects_warns_and_lists_containers():
    (finding,) = find_alias_conflicts(
        (make_compose_attachment(1, "shop", "db"),),
        (make_compose_attachment(2, "blog", "db"),),
        (make_compose_attachment(3, "shop", "db"),),
    )
    assert finding.severity is Severity.WARNING
    assert finding.seen == (
        "the name db has several owners for containers on overweave (project blog: blog-db-2 on host2; "
        "project shop: shop-db-1 on host1, shop-db-3 on host3)"
    )


def test_replicas_and_stopped_containers_cause_no_alias_conflict():
    assert (
        find_alias_conflicts(
            (make_compose_attachment(1, "shop", "db"),),
            (make_compose_attachment(2, "shop", "db"),),
            (make_compose_attachment(3, "blog", "db", running=False),),
        )
        == []
    )


def test_dns_name_conflict_check_is_case_insensitive_and_skips_containers_without_alias():
    both = ((make_compose_attachment(1, "shop", "pg"),), (make_compose_attachment(2, "blog", "db"),))
    assert len(find_alias_conflicts(*both, aliases={"1" * 64: frozenset({"pg", "DB"})})) == 1
    assert (
        find_alias_conflicts(
            (make_compose_attachment(1, "shop", "db"),), both[1], aliases={"1" * 64: frozenset()}
        )
        == []
    )


def test_plain_container_named_like_compose_service_is_conflict():
    (finding,) = find_alias_conflicts(
        (make_attachment(1, container="db"),), (make_compose_attachment(2, "blog", "db"),)
    )
    assert "outside of Compose: db on host1; project blog" in finding.seen
    assert finding.severity is Severity.ERROR


@pytest.mark.parametrize(
    ("other", "container", "alias", "hostname", "severity"),
    [
        ("api", "shop-web", "", "", Severity.ERROR),
        ("api", "", "Shop-Web", "", Severity.ERROR),
        ("web", "", "", "shop-web", Severity.ERROR),
        ("api", "", "", "machine", Severity.WARNING),
        ("web", "", "", "web", Severity.WARNING),
        ("web", "", "web-1", "", Severity.WARNING),
    ],
)
def test_only_a_chosen_name_with_two_owners_is_an_error(other, container, alias, hostname, severity):
    both = make_compose_attachment(1, "shop", "web"), make_compose_attachment(2, "drill", other)
    (finding,) = find_alias_conflicts(
        *([replace(one, container=container or one.container)] for one in both),
        aliases={one.endpoint: [alias] for one in both},
        hostname=hostname,
    )
    assert finding.severity is severity


def test_service_name_on_project_network_conflicts_only_if_same_name_is_on_overlay():
    def private(number, project):
        own = {"network": project * 8, "network_name": f"{project}_default", "endpoint": f"{project}-db"}
        app = make_compose_attachment(number, project, f"{project}-app")
        return (
            app,
            replace(app, **own | {"endpoint": f"{project}-app"}),
            make_compose_attachment(number, project, "db", **own),
        )

    assert find_alias_conflicts(private(1, "shop"), private(2, "blog")) == []
    (finding,) = find_alias_conflicts(private(1, "shop"), (make_compose_attachment(2, "blog", "db"),))
    assert "shop-db-1 on host1" in finding.seen


def test_compose_project_and_service_are_parsed_from_labels():
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": "db"}
    listed = [
        {"Names": ["/x"], "Labels": its, "NetworkSettings": {"Networks": {"n": {}}}} for its in (labels, None)
    ]
    assert [(one.project, one.service) for one in parse_attachments(listed)] == [("shop", "db"), ("", "")]
