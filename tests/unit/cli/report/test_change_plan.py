"""The outline of a first deployment leaves room for the project's own steps."""

from __future__ import annotations

from tests.golden.site import Site, inventory_of
from tests.unit.cli.report.test_terminal_wrapping import render_text

from overweave.backends.swarm.deploy import plan_deployment
from overweave.cli.report.change_plan import render_change_plan


def test_new_swarm_takes_four_rows():
    facts = Site(inventory_of(2, backend="swarm", store={}, images={})).facts()
    text = render_text(render_change_plan(plan_deployment(facts), facts.fleet.names), 200)
    rows = [" ".join(line.split()[:4]) for line in text.partition("\n\n")[2].splitlines()]
    assert rows == [
        "all hosts set up",
        "host1 create a swarm",
        "host2 join the swarm",
        "host1 create overlay network",
    ]
    assert ("overweave-boot.service" in text, "anchors" in text) == (True, True)
