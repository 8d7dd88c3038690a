"""Where a plan installs and removes Python."""

from dataclasses import replace

import pytest
from tests.golden import test_plans

from overweave.overlay import python
from overweave.overlay.backend import backend_of
from overweave.overlay.plan import plan_deployment
from overweave.remote.facts.python import FAILED, Python
from overweave.remote.steps import Plan


@pytest.fixture
def deployed():
    return test_plans.deployed().facts()


def with_python(facts, manager="apt-get", **state):
    host = facts.hosts["host2"]
    host = replace(host, python=Python(**state), package_manager=manager)
    return replace(facts, hosts={**facts.hosts, "host2": host})


def lines(plan):
    return [f"{step.host}: {step}" for step in plan.steps]


@pytest.mark.parametrize(
    ("manager", "default", "package"),
    [("apt-get", False, "python3"), ("dnf", False, "python3"), ("dnf", True, "python39")],
)
def test_a_host_without_python_gets_it_and_a_rollback_removes_it(deployed, manager, default, package):
    plan = plan_deployment(with_python(deployed, manager, missing=True, default=default))
    assert lines(plan) == [f"host2: install {package}"]
    assert plan.stages[0].guarded
    assert (
        plan.steps[0].undo().text.endswith(f"undo /var/lib/overweave/python-packages {manager} {package}\n")
    )


def test_nothing_is_to_do_without_a_package_manager_after_a_failure_and_on_other_hosts(deployed):
    assert not plan_deployment(with_python(deployed, "", missing=True))
    assert not plan_deployment(with_python(deployed, missing=True, failed=True))
    assert not plan_deployment(with_python(deployed, missing=True), about=["host1"])


@pytest.mark.parametrize(
    ("state", "removed"),
    [
        ({}, []),
        ({"installed": True}, ["host2: remove Python"]),
        ({"failed": True}, [f"host2: remove {FAILED}"]),
    ],
)
def test_only_what_the_deployment_brought_is_removed_and_only_with_the_boot_unit(deployed, state, removed):
    facts = with_python(deployed, **state)
    teardown = backend_of(facts.fleet).removal.plan_destroy(facts, alone=False)
    assert lines(python.remove(facts, facts.fleet.names, teardown)) == removed
    assert not python.remove(facts, facts.fleet.names, Plan())
