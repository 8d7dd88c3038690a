"""One name in several Compose projects."""

from __future__ import annotations

from dataclasses import replace

from tests.unit.overlay.doctor.overlay import Overlay, attachment

from overweave.core.findings import Severity
from overweave.overlay.doctor.checks import faults
from overweave.remote.facts.attachments import parse_attachments


def of(number, project, service, **changes):
    name = f"{project}-{service}-{number}"
    return attachment(number, container=name, project=project, service=service, **changes)


def found(*attachments, aliases=None):
    """``attachments`` are those of host1, host2 and host3."""
    overlay = Overlay()
    overlay.attachments |= dict(enumerate(attachments, 1))
    live = replace(overlay.live(), aliases=aliases or {})
    return [fault.finding for fault in faults(live) if fault.finding.check == "endpoints.aliases"]


def test_one_service_in_two_projects_is_a_warning_with_each_container():
    (finding,) = found((of(1, "shop", "db"),), (of(2, "blog", "db"),), (of(3, "shop", "db"),))
    assert finding.severity is Severity.WARNING
    assert finding.seen == (
        "the name db has several owners for containers on overweave (project blog: blog-db-2 on host2; "
        "project shop: shop-db-1 on host1, shop-db-3 on host3)"
    )


def test_replicas_one_project_on_several_hosts_and_stopped_containers_are_none():
    assert found((of(1, "shop", "db"),), (of(2, "shop", "db"),), (of(3, "blog", "db", running=False),)) == []


def test_aliases_count_in_any_case_and_a_container_of_compose_run_has_none():
    both = ((of(1, "shop", "pg"),), (of(2, "blog", "db"),))
    assert len(found(*both, aliases={"1" * 64: frozenset({"pg", "DB"})})) == 1
    assert found((of(1, "shop", "db"),), both[1], aliases={"1" * 64: frozenset()}) == []


def test_a_container_outside_of_compose_with_the_name_of_a_service():
    (finding,) = found((attachment(1, container="db"),), (of(2, "blog", "db"),))
    assert "outside of Compose: db on host1; project blog" in finding.seen


def test_a_name_on_the_overlay_hides_a_private_one_and_private_ones_do_not_meet():
    def private(number, project):
        own = {"network": project * 8, "network_name": f"{project}_default", "endpoint": f"{project}-db"}
        app = of(number, project, f"{project}-app")
        return app, replace(app, **own | {"endpoint": f"{project}-app"}), of(number, project, "db", **own)

    assert found(private(1, "shop"), private(2, "blog")) == []
    (finding,) = found(private(1, "shop"), (of(2, "blog", "db"),))
    assert "shop-db-1 on host1" in finding.seen


def test_project_and_service_come_from_the_labels():
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": "db"}
    listed = [
        {"Names": ["/x"], "Labels": its, "NetworkSettings": {"Networks": {"n": {}}}} for its in (labels, None)
    ]
    assert [(one.project, one.service) for one in parse_attachments(listed)] == [("shop", "db"), ("", "")]
