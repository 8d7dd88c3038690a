"""Where a plan installs and removes Python."""

from dataclasses import replace

import pytest
from tests.golden import test_plans

from overweave.deploy.plan import plan_deployment
from overweave.fleet.interface.lookup import backend_of
from overweave.network.engines import python
from overweave.remote.facts.system.python import INSTALL_FAILURE_FILE, PythonFacts
from overweave.remote.steps import Plan


@pytest.fixture
def deployed():
    return test_plans.make_deployed_site().facts()


def with_python(facts, manager="apt-get", **state):
    host = facts.hosts["host2"]
    host = replace(host, python=PythonFacts(**state), package_manager=manager)
    return replace(facts, hosts={**facts.hosts, "host2": host})


def format_steps(plan):
    return [f"{step.host}: {step}" for step in plan.steps]


@pytest.mark.parametrize(
    ("manager", "default", "package"),
    [("apt-get", False, "python3"), ("dnf", False, "python3"), ("dnf", True, "python39")],
)
def test_missing_python_is_installed_and_removed_on_rollback(deployed, manager, default, package):
    plan = plan_deployment(with_python(deployed, manager, missing=True, default=default))
    assert format_steps(plan) == [f"host2: install {package}"]
    assert plan.stages[0].guarded
    assert (
        plan.steps[0].undo().text.endswith(f"undo /var/lib/overweave/python-packages {manager} {package}\n")
    )


def test_python_install_skips_host_that_lacks_package_manager_failed_before_or_is_excluded(deployed):
    assert not plan_deployment(with_python(deployed, "", missing=True))
    assert not plan_deployment(with_python(deployed, missing=True, failed=True))
    assert not plan_deployment(with_python(deployed, missing=True), about=["host1"])


@pytest.mark.parametrize(
    ("state", "removed"),
    [
        ({}, []),
        ({"installed": True}, ["host2: remove Python"]),
        ({"failed": True}, [f"host2: remove {INSTALL_FAILURE_FILE}"]),
    ],
)
def test_teardown_removes_python_only_if_deployment_installed_it(deployed, state, removed):
    facts = with_python(deployed, **state)
    teardown = backend_of(facts.fleet).removal.plan_destroy(facts, alone=False)
    vacated = python.list_vacated_hosts(facts, facts.fleet.names, teardown)
    assert format_steps(python.plan_python_removal(facts, vacated, teardown)) == removed
    assert not python.list_vacated_hosts(facts, facts.fleet.names, Plan())
