"""The three ways to build a network, each behind the interface in fleet/interface/.

- swarm/ uses Swarm mode.
- routed/ gives each host a bridge, with routes between them.
- cluster_store/ runs Consul or etcd for Docker up to 20.10. `PHASES` in its deploy.py lists what a deployment
  does, and `plan_host_steps` there leads to the template of docker.service and to the start of Consul.
"""
