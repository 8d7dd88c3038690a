# An Overweave inventory, with every key there is. Only `hosts` is needed.
# Use it with `fab deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.

# How ssh gets in, for all hosts; each key can be given per host too. What is not given here comes
# from ~/.ssh/config (aliases, ProxyJump, IdentityFile, …), then from ssh's own defaults.
ssh:
  user: ops                   # not root? then sudo is used; it may ask for a password: docs/on-the-hosts.md
  port: 22
  key: ~/.ssh/id_ed25519      # relative paths start at this file's folder
  known_hosts: ~/.ssh/known_hosts   # or a list of files, as of `key`; host keys are always verified
  # jump: ops@bastion:22      # the host on the way to all others, or several with commas, as in `ssh -J`; none:
                              # straight to them, whatever ~/.ssh/config says
  # proxy_command: ssh -W %h:%p bastion   # makes the connection instead, as ssh's ProxyCommand

hosts:
  web1:
    address: 10.0.0.11        # or a DNS name, or an alias of ~/.ssh/config; default: the host's name here
    store: true               # carries a server of the cluster store; default: chosen by itself, see `store`
    manager: true             # is a manager of the swarm; default: chosen by itself, see `swarm`
  web2:
    address: 10.0.0.12
    advertise: eth1           # interface, or an IP address of the host, that faces the other hosts;
                              # default: the one that routes to them
  web3:
    address: 10.0.0.13
    user: admin
    port: 2222
    zone: rack2               # hosts of one zone fail together: servers of the store are spread over zones
    endpoint: office.example.org:51820   # where the others reach its tunnel, if a router forwards a port to it

groups: {frontends: [web1, web2]}   # names for several hosts, as in `fab status -H frontends`

backend: auto                 # consul or etcd: a cluster store, Docker up to 20.10; swarm: the engines' own, 1.13 to
                              # today; auto: what runs already, else the first of them that all engines can have
                              # and `store` is for: docs/swarm.md

network:
  name: overweave
  subnet: 10.211.0.0/16       # must not overlap a route or a docker network of any host
  mtu: 1500                   # of the UNDERLAY; containers get 50 less. Default: the smallest
                              # MTU of the hosts' advertise interfaces
  options: {}                 # more options for the overlay driver, as `docker network create -o` takes them

underlay:                     # encrypts everything between the hosts; `underlay: wireguard` is short for it
  kind: wireguard             # a tunnel between all hosts, with the whole overlay inside
  port: 51820                 # UDP, of the tunnel on each host
  subnet: 10.213.0.0/24       # of the hosts' addresses in the tunnel; default: a range that is free on all hosts

store:
  kind: consul                # or etcd: docs/cluster-store/etcd.md; default: what all engines can have
  image: hashicorp/consul:1.15.4
  port: 8500                  # HTTP, on loopback alone; HTTPS has the next one, 8501
  tls: false                  # true: an engine uses HTTPS to its own host's agent, too; to another host it
                              # always does
  servers: 3                  # 1, 3 or 5; default: 1 for two hosts, 3 for up to nine, 5 for more. With 3 or 5,
                              # every other host runs an agent, and engines use the one of their own host
  # run_as: service           # the hosts' own `consul` in a unit of systemd, in place of a container of `image`
  # external: 10.0.5.20:8500  # a Consul that somebody else runs, instead of all the rest here: docs/cluster-store/store.md
  options:                    # merged into Consul's configuration file
    log_level: warn
  backup:                     # each host with a server of the store makes them by itself: docs/cluster-store/backup.md
    every: daily              # 15m, 6h, daily, weekly, a systemd calendar expression, or never
    keep: 7
    folder: /var/backups/overweave

swarm:
  managers: 3                 # an odd number; default: 1 for two hosts, 3 for up to nine, 5 for more
  port: 4789                  # UDP, of VXLAN; another one needs Docker 19.03
  autolock: false             # managers that start wait for a key: `fab swarm-unlock-key FILE` keeps it; default: as it is
  pool: 10.30.0.0/16          # where networks that are made without a subnet get theirs; default: a range that is free on all hosts

images:
  probe: busybox:1.36         # what the proof runs, once on every host; removed afterwards
  archives: {}                # for hosts without a registry: image -> file, uploaded where the image is missing
    # "hashicorp/consul:1.15.4": images/consul.tar        # `docker save` output, an OCI archive
    # "busybox:1.36":                                     # or a plain tar of a root file system
    #   path: images/busybox.tar                          # relative paths start at this file's folder
    #   entrypoint: []                                    # a plain tar carries none of its own
    #   command: [sh]

# Networks beside the overlay above, made by `fab apply-networks`: docs/networks.md. What is not listed any more is
# removed, if it was made so; `networks: {}` removes all of it.
networks:
  shop:
    driver: overlay           # overlay, bridge, macvlan or ipvlan
    subnets: [10.212.0.0/16]  # an overlay or a bridge without any gets one from its engine
    mtu: 1500                 # of the underlay; of a bridge: of its containers; others have their parent's
    internal: false           # true: no way out
    attachable: true          # of a swarm's overlay; plain containers join one of a cluster store anyway
    encrypted: false          # true: in a swarm only
    labels: {team: web}
    options: {}               # as `docker network create -o` takes them
    containers:               # connected while they run, and disconnected when they are not listed any more
      - host: web1
        name: app
        aliases: [shop-app]
        address: 10.212.0.10  # default: any
  lan:
    driver: macvlan
    hosts: [web1, web2]       # default: all; those that are added later come last, so that no range moves
    parent: eth1              # the hosts' interface that it is on
    parents: {web2: bond0}    # where it has another name
    vlan: 50                  # its sub-interface eth1.50, which the engine makes and removes with the network
    mode: bridge              # bridge, private, vepa or passthru; of ipvlan: l2, l3 or l3s
    shim: true                # the host reaches its own containers, too
    subnets:
      - subnet: 10.0.50.0/24
        gateway: 10.0.50.1    # default: the first address
        range: 10.0.50.128/25 # the part that containers get addresses from; default: all of it
        slots: 4              # equal parts of it, one a host by its place above; default: 16, or more for more hosts
        ranges: {web2: 10.0.50.192/26}   # a host's own, instead of its part
        reserved: {printer: 10.0.50.131} # given to nobody
