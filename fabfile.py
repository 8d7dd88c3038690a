"""Gives the stock `fab` command all tasks. `overweave` has the same ones anywhere.

`fab deploy-overlay` makes four stops, below src/overweave/:

    1. the task         cli/commands/deploy.py, deploy_overlay
    2. the operation    operations/deploy.py, Deploy
    3. the deployment   deploy/run.py: preflight, plans from deploy/plan.py, and the proof between all hosts
    4. the backend      backends/cluster_store/deploy.py; swarm/ and routed/ have a deploy.py, too

At the last stop, PHASES has what happens in order, and plan_host_steps calls:

    docker_service.py   fills in the template of docker.service, docker.service.conf.j2
    agent_steps.py      starts Consul in host mode
"""

import overweave.cli.fabfile  # noqa: F401
