"""The three ways to build a network, each behind the interface in fleet/interface/.

- swarm/ uses Swarm mode.
- routed/ gives each host a bridge, with routes between them.
- cluster_store/ runs Consul or etcd for Docker up to 20.10. `PHASES` in its deploy.py lists what a deployment
  does, and docker.service.conf.j2 is the template of the engine's unit.
"""
