"""Runs all scenarios on a bridge or on a deployed network."""

from __future__ import annotations

import traceback
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

from tests.lab.bed import Bed
from tests.lab.differential import clients, projects, proxies, scenarios
from tests.lab.differential.stage import NETWORK, Stage
from tests.lab.outcome import CommandOutcome

BATCHES = ("options", "proxies")
MAX_PARALLEL_SCENARIOS = 6
PARALLEL_SCENARIOS = (*projects.SCENARIOS, *scenarios.SCENARIOS)
ALL_SCENARIOS = (scenarios.start_shared_containers, *PARALLEL_SCENARIOS, *proxies.STEPS)


@dataclass
class Results:
    """The observations of each scenario, the errors that ended scenarios, and `check` after each batch."""

    seen: dict[str, dict[str, str]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    checks: dict[str, CommandOutcome] = field(default_factory=dict)

    @property
    def values(self) -> dict[str, str]:
        return {what: value for seen in self.seen.values() for what, value in seen.items()}


def prepare_hosts(bed: Bed) -> None:
    """Give all hosts the image, and a name server for the outside."""
    archive = clients.ensure_archive().read_bytes()
    with ThreadPoolExecutor() as pool:
        for loaded in pool.map(
            lambda host: host.run(("docker", "load"), stdin=archive, timeout=600), bed.hosts
        ):
            assert loaded.ok, loaded.output
    address = bed.lab.host(scenarios.OUTSIDE_HOST).address
    resolver = f"{clients.IMAGE} {scenarios.OUTSIDE_RESOLVER} --listen-address={address}"
    bed.do(scenarios.OUTSIDE_HOST, f"docker run --detach --name outside --network host {resolver}")
    for host in bed.hosts:
        bed.do(host.name, f"echo nameserver {address} > /etc/resolv.conf")


def run_on_bridge(bed: Bed, options: str = "") -> Results:
    """Run the scenarios on a user-defined bridge of host1 that has the name and range of the real network."""
    bed.do("host1", f"docker network create --subnet 10.211.0.0/16 {options} {NETWORK}")
    results = run_scenarios(Stage(bed, ("host1", "host1", "host1")))
    bed.do("host1", f"docker network rm {NETWORK}")
    return results


def run_across_hosts(bed: Bed, wanted: Mapping[str, str]) -> Results:
    """Run the scenarios on the deployed network."""
    return run_scenarios(Stage(bed, ("host1", "host2", "host3"), wanted))


def run_scenarios(stage: Stage) -> Results:
    """Run both batches. Across hosts, `check` runs after each, while its containers are still there."""
    results = Results()

    def run(scenario: scenarios.Scenario) -> None:
        scenario_stage = replace(stage, seen=results.seen.setdefault(scenario.__name__, {}))
        try:
            scenario(scenario_stage)
        except Exception:
            # It fails the test of this scenario, and no other.
            results.errors[scenario.__name__] = traceback.format_exc()

    def finish(batch: str) -> None:
        if stage.wanted is not None:
            results.checks[batch] = stage.bed.fab("check")
        stage.remove_containers()

    run(scenarios.start_shared_containers)
    with ThreadPoolExecutor(MAX_PARALLEL_SCENARIOS) as pool:
        list(pool.map(run, PARALLEL_SCENARIOS))
    finish("options")
    for step in proxies.STEPS:
        run(step)
    finish("proxies")
    return results
