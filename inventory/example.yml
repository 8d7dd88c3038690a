# An Overweave inventory, with every key there is. Only `hosts` is needed.
# Use it with `overweave deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.

# Login settings for all hosts; each key also works per host. Missing ones come from ~/.ssh/config.
ssh:
  user: ops                   # a user other than root needs sudo: docs/logins.md
  port: 22
  key: ~/.ssh/id_ed25519      # relative paths start at this file's folder
  known_hosts: ~/.ssh/known_hosts   # or a list of files; host keys are always verified
  # jump: ops@bastion:22      # jump hosts, as for `ssh -J`; `none` overrides ~/.ssh/config
  # proxy_command: ssh -W %h:%p bastion   # as ssh's ProxyCommand

hosts:
  web1:
    address: 10.0.0.11        # or a DNS name or ssh alias; default: the host's name here
    store: true               # runs a server of the cluster store; default: automatic
    manager: true             # is a swarm manager; default: automatic
  web2:
    address: 10.0.0.12
    advertise: eth1           # interface or address that faces the other hosts; default: chosen and tested
  web3:
    address: 10.0.0.13
    user: admin
    port: 2222
    zone: rack2               # failure domain; managers and store servers are spread over zones
    endpoint: office.example.org:51820   # public address of its tunnel, if a router forwards a port

groups: {frontends: [web1, web2]}   # names for -H

backend: auto                 # auto, swarm, routed, consul or etcd: docs/backends.md

network:
  name: overweave
  subnet: 10.211.0.0/16       # must not overlap a route or a Docker network of any host
  mtu: 1500                   # of the UNDERLAY; plain VXLAN takes 50 of it. Default: measured
  options: {}                 # driver options, as for `docker network create -o`
  ipv6: false                 # dual stack, only with the routed backend; default: unchanged

underlay:                     # encrypts all traffic between the hosts; short form: `underlay: wireguard`
  kind: wireguard             # the only kind: docs/tunnel.md
  port: 51820                 # UDP
  subnet: 10.213.0.0/24       # for the hosts' tunnel addresses; default: a free range

open_firewall: true           # as --open-firewall: docs/security.md. With `false`, the hosts' firewalls stay as they
                              # are; without the key, a fleet that has such rules keeps them up to date

monitor:                      # keeps probing on each host: docs/monitoring.md. Short form: `monitor: true`.
                              # `monitor: false` removes it; without the key, hosts keep the one that they have
  listen: 127.0.0.1:9789      # of the metrics: an address, a port, or both; `own` is each host's own address
  textfile: /var/lib/prometheus/node-exporter  # also write them into this folder of node_exporter; default: none
  peer_port: 9790             # TCP, between the hosts

store:
  kind: consul                # or etcd; default: what all engines support
  image: hashicorp/consul:1.15.4
  port: 8500                  # HTTP, on loopback only; HTTPS uses the next port
  tls: false                  # true: engines use HTTPS to their local agent, too
  servers: 3                  # 1, 3 or 5; default: by the size of the fleet
  # run_as: service           # run the hosts' own `consul` under systemd, instead of `image`
  # external: 10.0.5.20:8500  # your own Consul, instead of all other keys here: docs/cluster-store/store.md
  options:                    # merged into Consul's configuration file
    log_level: warn
  backup:                     # automatic, on each Consul server: docs/cluster-store/backup.md
    every: daily              # hourly, daily, weekly, never, an OnCalendar expression, or 15m, 6h … (must divide the hour or day)
    keep: 7
    folder: /var/backups/overweave

swarm:
  managers: 3                 # an odd number; default: by the size of the fleet
  port: 4789                  # UDP port of VXLAN
  autolock: false             # restarted managers wait for a key; default: unchanged
  pool: 10.30.0.0/16          # address pool for networks without a subnet; default: a free range

routed:                       # for the routed backend: docs/routed.md. What is left out stays as the hosts have it
  mode: vxlan                 # or direct: plain routes between hosts on one link; or flannel
  port: 8472                  # UDP port of VXLAN
  slice: 24                   # prefix length of each host's slice; default: by the range and the fleet

# Who may reach whom on a routed network: docs/policy.md. Without the key, the hosts keep theirs; `[]` removes it.
policy:
  # - to:                     # the containers whose ingress it limits; `from:` limits their egress. `{}` is all
  #     label: role=db        # or `role` for any value; a list needs them all
  #     project: shop         # of Compose
  #     service: db           # of Compose
  #     name: db1             # a container's whole name
  #   allow:                  # the only connections that they then have
  #     - ports: [tcp/5432]   # also udp/8000-8100, tcp, udp and icmp; default: everything
  #       from:               # `to:` in a rule for egress; default: anybody. The keys above, or one of:
  #         host: [web1]      # hosts of the fleet; "*" is all
  #         range: 10.0.0.0/8 # addresses outside the network
  #         except: 10.9.0.0/16   # holes in that range

# Announce each host's slice of a routed network: docs/bgp.md. Without the key, the hosts keep what they have; `false` removes it.
bgp:
  # as: 65001                 # the AS of all hosts
  # routers:                  # a host peers with those on its links, or else with all
  #   - address: 10.0.0.1     # an IPv6 address for the IPv6 slices
  #     as: 65000             # that of the hosts for iBGP
  # admit: [10.20.0.0/16]     # the outside networks that reach containers, without NAT
  # password_file: bgp.secret # for TCP MD5; relative paths start at this file's folder

images:
  probe: busybox:1.36         # a busybox for the anchors and probes; default: each host makes an image of its own
  archives: {}                # for hosts without a registry: files to upload where an image is missing
    # "hashicorp/consul:1.15.4": images/consul.tar        # `docker save` output, an OCI archive
    # "busybox:1.36":                                     # or a plain tar of a root file system
    #   path: images/busybox.tar                          # relative paths start at this file's folder
    #   entrypoint: []                                    # a plain tar has none of its own
    #   command: [sh]

# More networks, which `overweave apply-networks` creates and removes: docs/networks.md.
networks:
  shop:
    driver: overlay           # overlay, bridge, macvlan or ipvlan
    subnets: [10.212.0.0/16]  # optional for an overlay or a bridge
    mtu: 1500                 # overlay: of the underlay; bridge: of its containers; others use their parent's
    internal: false           # true: no egress
    attachable: true          # lets plain containers join a swarm's overlay
    encrypted: false          # IPsec; in a swarm only
    labels: {team: web}
    options: {}               # as `docker network create -o` takes them
    containers:               # connected while they run, disconnected when no longer listed
      - host: web1
        name: app
        aliases: [shop-app]
        address: 10.212.0.10  # default: any
  lan:
    driver: macvlan
    hosts: [web1, web2]       # default: all; add new hosts last, so that no range moves
    parent: eth1              # the host interface
    parents: {web2: bond0}    # where it has another name
    vlan: 50                  # uses the sub-interface eth1.50, which the engine creates and removes
    mode: bridge              # macvlan: bridge, private, vepa or passthru; ipvlan: l2, l3 or l3s
    shim: true                # lets the host reach its own containers
    subnets:
      - subnet: 10.0.50.0/24
        gateway: 10.0.50.1    # default: the first address
        range: 10.0.50.128/25 # addresses for containers; default: the whole subnet
        slots: 4              # equal parts of the range, one per host; default: 16, or more if needed
        ranges: {web2: 10.0.50.192/26}   # a host's own range, instead of its slot
        reserved: {printer: 10.0.50.131} # never allocated

# What `overweave check` and the monitor expect: docs/check.md.
check:
  egress: []                  # HOST:PORT, or HOST for a ping, that containers must reach; 20 at most
  accept:                     # what is intended; 200 entries at most
    - finding: egress.fleet   # the name of a check, or its part before the dot
      hosts: [web1]           # default: all
      containers: [batch-*]   # names, with wildcards; default: all
      reason: they get no egress   # shown in reports
