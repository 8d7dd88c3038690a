"""Gives the stock `fab` command all tasks. `overweave` has the same ones anywhere.

Where `fab deploy-overlay` does its work, below src/overweave/:

    the task                        cli/commands/overlay.py, deploy_overlay
    what it does, in order          backends/cluster_store/deploy.py, PHASES; backends/swarm/deploy.py
    the template of docker.service  backends/cluster_store/docker.service.conf.j2
    Consul in host mode             backends/cluster_store/stores/common.py, build_container_spec
    the proof between all hosts     checks/proof/run.py, prove

docs/contributing/architecture.md has the way between them.
"""

import overweave.cli.fabfile  # noqa: F401
