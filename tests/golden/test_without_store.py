"""The swarm and the routed backend plan the same while the cluster store's package can't be imported."""

import json
import pickle
import subprocess
import sys
from dataclasses import replace

from .site import format_plan_lines
from .test_plans import SCENARIOS, build_scenario_site

PLANNER = """\
import pickle, sys, types
sys.modules["overweave.backends.cluster_store"] = None
from overweave.core.errors import OverweaveError
from overweave.operations.teardown import make_teardown
from overweave.deploy.plan import plan_deployment

def plan(scenario, facts):
    try:
        if scenario.get("task") == "destroy":
            return make_teardown(types.SimpleNamespace(fleet=facts.fleet), facts)
        return plan_deployment(facts, replace_network=scenario.get("replace_network", False))
    except OverweaveError as e:
        return [f"refused: {line}" for one in getattr(e, "failures", [e]) for line in str(one).splitlines()]

pickle.dump({name: plan(*case) for name, case in pickle.load(sys.stdin.buffer).items()}, sys.stdout.buffer)
"""


def test_golden_plans_of_swarm_and_routed_need_nothing_of_the_cluster_store():
    cases = {}
    for path in SCENARIOS:
        scenario = json.loads(path.read_text())
        if scenario.get("inventory", {}).get("backend") in ("swarm", "routed"):
            facts = build_scenario_site(scenario).facts()
            hosts = {name: replace(host, parts={}) for name, host in facts.hosts.items()}
            cases[path.stem] = scenario, replace(facts, hosts=hosts)
    assert {facts.fleet.backend for _, facts in cases.values()} == {"swarm", "routed"}
    plans = pickle.loads(subprocess.check_output((sys.executable, "-c", PLANNER), input=pickle.dumps(cases)))
    for name, (scenario, _) in cases.items():
        plan = plans[name]
        assert (plan if isinstance(plan, list) else list(format_plan_lines(plan))) == scenario["plan"], name
