"""What preflight says about hosts without Docker, and the plan that installs it."""

from dataclasses import replace

import pytest
from tests.golden.site import Site, inventory_of

from overweave.backends.choice import choose_backend
from overweave.checks.preflight.checks import run_preflight_checks
from overweave.cli.report import plan_text
from overweave.cli.report.terminal import console
from overweave.core.command import CommandResult, query
from overweave.network.engines import install_docker
from overweave.remote.facts.docker.other_engine import parse_other_engine
from overweave.remote.facts.system.python import PythonFacts
from overweave.remote.packages import DockerOffer, parse_docker_offer

DEBIAN_OFFER = DockerOffer(("docker.io", "docker-cli"))


def make_dockerless_facts(offer=DEBIAN_OFFER, **box):
    """Return the facts of three hosts, of which host2 has no Docker."""
    site = Site(inventory_of(3))
    for key, value in ({"installed": False, "has_unit": False} | box).items():
        setattr(site.boxes["host2"], key, value)
    facts = site.facts()
    if offer is None:
        return facts
    return replace(facts, fleet=replace(facts.fleet, install_docker=True), docker_offers={"host2": offer})


def with_host2(facts, **changes):
    return replace(facts, hosts={**facts.hosts, "host2": replace(facts.hosts["host2"], **changes)})


def list_engine_findings(facts):
    return [finding for finding in run_preflight_checks(facts) if finding.check.startswith("engine.")]


def test_planned_docker_install_has_no_rollback_but_python_install_has():
    facts = with_host2(make_dockerless_facts(), python=PythonFacts(missing=True))
    assert [(found.check, found.severity) for found in list_engine_findings(facts)] == [
        ("engine.install", "note")
    ]
    plan = install_docker.plan_docker_install(facts, facts.fleet.names)
    assert [(step.host, str(step), step.undo() is None) for step in plan.steps] == [
        ("host2", "install Docker (docker.io, docker-cli) with apt-get, enable and start it", True),
        ("host2", "install python3", False),
    ]
    with (terminal := console()).capture() as shown:
        terminal.print(plan_text.render_plan(plan, facts.fleet.names))
    assert "then: preflight of the new engines, and a second plan with the overlay" in shown.get()


def test_docker_is_installed_only_on_selected_hosts_and_on_request():
    assert not install_docker.plan_docker_install(make_dockerless_facts(), ["host3"])
    assert not install_docker.plan_docker_install(make_dockerless_facts(None), ["host2"])


def test_automatic_backend_choice_is_swarm_when_docker_is_yet_to_be_installed():
    facts = make_dockerless_facts()
    fleet = replace(facts.fleet, store=replace(facts.fleet.store, decided=False))
    assert choose_backend(fleet, facts.hosts)[0] == "swarm"
    assert choose_backend(replace(fleet, install_docker=False), facts.hosts)[0] == "consul"


@pytest.mark.parametrize(
    ("manager", "status", "said", "seen", "fix"),
    [
        ("dnf", 69, "rhel fedora ", "none of its", "download.docker.com/linux/rhel/docker-ce.repo`"),
        ("dnf", 69, "rocky rhel centos fedora ", "none of its", "/linux/centos/docker-ce.repo`"),
        ("yum", 69, "amzn centos rhel fedora ", "none of its", "`yum makecache`"),
        ("dnf", 1, "No match for argument: x\n  --skip-unavailable", "argument: x", "`dnf makecache`"),
        ("apt-get", 69, "ubuntu debian ", "none of its", "`apt-get update`"),
        (
            "apt-get",
            1,
            " containerd.io : Conflicts: runc\nE: Unable to correct problems",
            "installed: containerd.io : Conflicts: runc",
            "`apt-get update`",
        ),
        (
            "dnf",
            1,
            "Error: \n Problem: conflicting requests\n  - nothing provides x\n(try --skip-broken)",
            "installed: Problem: conflicting requests - nothing provides x",
            "`dnf makecache`",
        ),
    ],
)
def test_uninstallable_docker_is_refused_with_cause_and_fix(manager, status, said, seen, fix):
    offer = parse_docker_offer(CommandResult(query("true"), status, said, ""))
    (found,) = list_engine_findings(make_dockerless_facts(offer, package_manager=manager))
    assert (found.severity, seen in found.seen, fix in found.fix) == ("error", True, True), found


@pytest.mark.parametrize(
    ("offered", "severity", "seen"),
    [
        ("5:28.5.2-1~debian.12", "error", "apt-get would install Docker 28.5.2, which has no cluster store"),
        ("20.10.5+dfsg1-1", "note", "Docker is not installed: the deployment installs docker.io (20.10.5)"),
    ],
)
def test_consul_backend_refuses_to_install_docker_version_without_cluster_store_support(
    offered, severity, seen
):
    (found,) = list_engine_findings(
        make_dockerless_facts(
            parse_docker_offer(CommandResult(query("true"), 0, f"{offered}\ndocker.io\n", ""))
        )
    )
    assert (found.severity, found.seen) == (severity, seen)


def test_package_manager_query_timeout_only_warns_and_docker_install_is_still_planned():
    facts = make_dockerless_facts(parse_docker_offer(CommandResult(query("true"), 124, "", "")))
    assert [found.severity for found in list_engine_findings(facts)] == ["warning"]
    (step,) = install_docker.plan_docker_install(facts, ["host2"]).steps
    assert str(step) == "install Docker with apt-get, enable and start it"


def test_manual_install_is_advised_without_package_manager():
    (found,) = list_engine_findings(make_dockerless_facts(None, package_manager=""))
    assert found.fix.startswith("install Docker yourself")


def test_docker_install_is_refused_if_docker0_would_overlap_ssh_client():
    found, _ = list_engine_findings(make_dockerless_facts(came_from="172.17.4.9"))
    assert (found.check, found.severity) == ("engine.bridge", "error")
    assert "172.17.0.0/16, and your ssh connection to host2 comes from 172.17.4.9" in found.seen
    (found,) = list_engine_findings(
        make_dockerless_facts(came_from="172.17.4.9", daemon_json={"bip": "172.30.0.1/24"})
    )
    assert found.severity == "note"


@pytest.mark.parametrize(
    ("said", "seen", "fix"),
    [
        ("snap\n", "as a snap", "`snap remove docker`"),
        ("rootless ann\n", "the user ann has rootless Docker", "`systemctl enable --now docker`"),
        ("podman /usr/bin/podman\n", "has Podman (/usr/bin/podman)", "`apt-get remove podman`"),
        ("podman-docker /usr/bin/docker\n", "leads to Podman", "`apt-get remove podman podman-docker`"),
        ("path /opt/$x/dockerd\n", "PATH has no dockerd", "`ln -s '/opt/$x/dockerd' /usr/bin/dockerd`"),
        ("socket\n", "another program listens", "`ss -xlp | grep docker.sock`"),
    ],
)
def test_snap_rootless_podman_and_other_unsupported_setups_each_get_specific_error(said, seen, fix):
    (found,) = list_engine_findings(with_host2(make_dockerless_facts(None), engine=parse_other_engine(said)))
    assert (found.check, found.severity) == ("engine.other", "error")
    assert (seen in found.seen, fix in found.fix) == (True, True), found
