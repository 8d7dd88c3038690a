# An Overweave inventory, with every key there is. Only `hosts` is needed.
# Use it with `overweave deploy-overlay --inventory FILE`, or set OVERWEAVE_INVENTORY.

# The keys under `ssh` set the login for all hosts. You can also set each of them on a single host. Settings that you
# leave out come from ~/.ssh/config.
ssh:
  user: ops                   # The user to log in as. A user other than root needs sudo: docs/logins.md.
  port: 22                    # The port of the hosts' ssh servers.
  key: ~/.ssh/id_ed25519      # The private key to log in with. A relative path starts at the inventory's folder.
  known_hosts: ~/.ssh/known_hosts # The file of known host keys, or a list of such files. Host keys are always verified.
  # jump: ops@bastion:22      # The jump hosts, written as for `ssh -J`. The value `none` turns off a jump host that
                              # ~/.ssh/config sets.
  # proxy_command: ssh -W %h:%p bastion # A command that connects to the host, like ssh's ProxyCommand.

hosts:
  web1:
    address: 10.0.0.11        # The IP address, DNS name or ssh alias at which ssh reaches the host. The default is the
                              # host's name in the inventory.
    store: true               # Runs a Consul or etcd server on this host, if the backend needs one. By default,
                              # Overweave chooses the servers.
    manager: true             # Makes this host a swarm manager. By default, Overweave chooses the managers.
  web2:
    address: 10.0.0.12
    advertise: eth1           # The interface or address at which the other hosts reach this host. By default, Overweave
                              # chooses and tests one.
  web3:
    address: 10.0.0.13
    user: admin               # The ssh user for this host.
    port: 2222                # The ssh port for this host.
    zone: rack2               # The host's failure domain, such as its rack. Swarm managers and store servers are spread
                              # over the zones.
    endpoint: office.example.org:51820 # The public address of the host's WireGuard tunnel. Set it if a router forwards
                                       # a port to the host.

groups: {frontends: [web1, web2]} # Defines named groups of hosts. The option `-H` accepts a group's name in place of
                                  # its hosts.

backend: auto                 # Chooses how the network is built. The values are `swarm`, `routed`, `consul`, `etcd`,
                              # and `auto`, which lets Overweave choose: docs/backends.md.

network:
  name: overweave             # The name of the Docker network that spans the hosts.
  subnet: 10.211.0.0/16       # The containers' address range. It must not overlap a route or a Docker network of any
                              # host.
  mtu: 1500                   # The MTU between the hosts, which Overweave measures by default. With plain VXLAN,
                              # containers get 50 bytes less.
  options: {}                 # Options for the network driver, as for `docker network create -o`.
  ipv6: false                 # If true, containers get IPv6 addresses, too, which needs the routed backend. Without the
                              # key, an existing network keeps its setting.

underlay:                     # Encrypts all of the network's traffic between the hosts in a tunnel. The short form is
                              # `underlay: wireguard`. Without the key, only hosts that talk over public addresses get it.
  kind: wireguard             # `wireguard`, or `unencrypted` to decline the tunnel like `--no-encrypt`: docs/tunnel.md.
  port: 51820                 # The tunnel's UDP port.
  subnet: 10.213.0.0/24       # The range of the hosts' addresses inside the tunnel. By default, Overweave picks a free
                              # range.

open_firewall: true           # Opens the network's ports in each host's firewall, like
                              # `--open-firewall`: docs/on-the-hosts.md. With `false`, firewalls stay as they are.
                              # Without the key, Overweave keeps any rules that it added earlier up to date.

monitor:                      # Installs the monitor, a service that keeps probing the network from each
                              # host: docs/alerts.md. The short form is `monitor: true`, and `monitor: false`
                              # removes the service. Without the key, installed monitors stay, and `up` starts them
                              # for a service with several replicas.
  listen: 127.0.0.1:9789      # The monitor serves its Prometheus metrics here. Give an address, a port, or both. The
                              # word `own` stands for each host's own address.
  textfile: /var/lib/prometheus/node-exporter # If you set this key, the monitor also writes its metrics into this
                                              # folder, for node_exporter's textfile collector.
  peer_port: 9790             # The TCP port on which the hosts' monitors talk to each other.
  fleet_socket: true          # Gives each host a read-only Docker socket that shows the containers of all
                              # hosts: docs/proxy.md. `false` removes it. Without the key, it stays as it is.
  detours: true               # `false` keeps the monitors from leading clients away from a replica that has
                              # failed: docs/addresses.md.

store:
  kind: consul                # The key-value store in which Docker up to 20.10 keeps its networks, `consul` or `etcd`.
                              # The default is a store that all engines support.
  image: hashicorp/consul:1.15.4 # The Docker image that runs the store.
  port: 8500                  # Consul's HTTP port, which listens only on loopback. HTTPS uses the next port.
  tls: false                  # If true, Docker engines use HTTPS even for the Consul agent on their own host.
  servers: 3                  # The number of store servers, which is 1, 3 or 5. The default depends on the number of
                              # hosts.
  # run_as: service           # Runs each host's installed `consul` program under systemd, instead of a container from
                              # `image`.
  # external: 10.0.5.20:8500  # The address of a Consul that you run yourself. Use this key instead of all other keys
                              # under `store`: docs/cluster-store/store.md.
  options:                    # These settings are merged into Consul's configuration file.
    log_level: warn           # An example of a Consul setting.
  backup:                     # Configures the automatic backups on each Consul server: docs/cluster-store/backup.md.
    every: daily              # How often a backup is made. Write `hourly`, `daily`, `weekly`, `never`, a systemd
                              # OnCalendar expression, or an interval that divides an hour or a day evenly, such as
                              # `15m` or `6h`.
    keep: 7                   # The number of backups that each server keeps.
    folder: /var/backups/overweave # The folder for the backups on each server.

swarm:
  managers: 3                 # The number of swarm managers, which must be odd. The default depends on the number of
                              # hosts.
  port: 4789                  # The UDP port of the swarm's VXLAN traffic.
  autolock: false             # If true, a restarted manager waits for an unlock key. By default, the swarm keeps its
                              # current setting.
  pool: 10.30.0.0/16          # The address pool for networks that are created without a subnet. By default, Overweave
                              # picks a free range.

routed:                       # Configures the routed backend, which gives each host a container subnet and routes
                              # between these subnets: docs/routed.md. If you leave out a key, the hosts keep their
                              # current setting.
  mode: vxlan                 # Chooses how packets travel between hosts. `vxlan` encapsulates them, `direct` uses plain
                              # routes between hosts on one link, and `flannel` uses flannel's routes.
  port: 8472                  # The UDP port of the network's VXLAN traffic.
  slice: 24                   # The prefix length of each host's container subnet. The default depends on the network's
                              # range and the number of hosts.

# The `policy` key lists rules that say who may reach whom on a routed network: docs/policy.md. Without the key, the
# hosts keep their current policy. `policy: []` removes the policy.
policy:
  # - to:                     # Selects the containers whose incoming connections the rule limits. Write `from:` instead
                              # to limit outgoing connections. `{}` selects all containers.
  #     label: role=db        # Selects containers by label. `role` alone matches any value. With a list, all labels
                              # must match.
  #     project: shop         # Selects the containers of this Compose project.
  #     service: db           # Selects the containers of this Compose service.
  #     name: db1             # Selects the container with exactly this name.
  #   allow:                  # Lists the only connections that the selected containers may have.
  #     - ports: [tcp/5432]   # The allowed ports. You can also write `udp/8000-8100`, `tcp`, `udp` or `icmp`. The
                              # default is every protocol and port.
  #       from:               # Selects the allowed clients, by default anybody. It takes the same keys as `policy.to`,
                              # or else `host` or `range`. In a rule for outgoing connections, write `to:` instead.
  #         host: [web1]      # Allows these hosts of the network. `"*"` stands for all hosts.
  #         range: 10.0.0.0/8 # Allows this range of addresses outside the container network.
  #         except: 10.9.0.0/16 # Excludes these addresses from `range`.

# With the `bgp` key, each host of a routed network announces its container subnet to your routers: docs/bgp.md.
# Without the key, the hosts keep their current BGP settings. `bgp: false` removes BGP.
bgp:
  # as: 65001                 # The AS number that all hosts use.
  # routers:                  # Lists your BGP routers. A host peers with the routers on its own links, or with all
                              # routers if none is on its links.
  #   - address: 10.0.0.1     # The router's address. To announce the containers' IPv6 subnets, also list an IPv6
                              # address.
  #     as: 65000             # The router's AS number. For iBGP, give the same number as for the hosts.
  # admit: [10.20.0.0/16]     # The outside networks that may reach containers directly, without NAT.
  # password_file: bgp.secret # The file with the sessions' TCP MD5 password. A relative path starts at the inventory's
                              # folder.

images:
  probe: busybox:1.36         # A busybox image for the containers from which Overweave tests the network. By default,
                              # each host builds a small image itself.
  archives: {}                # Maps image names to files, for hosts without a registry. Overweave uploads a file to
                              # each host that lacks the image.
    # "hashicorp/consul:1.15.4": images/consul.tar # The image's file, which is the output of `docker save`, an OCI
                                                   # archive, or a plain tar of a root file system.
    # "busybox:1.36":
    #   path: images/busybox.tar # The image's file, if you also set the next two keys. A relative path starts at the
                                 # inventory's folder.
    #   entrypoint: []        # The entrypoint for an image from a plain tar, which has none of its own.
    #   command: [sh]         # The default command for such an image.

# The `compose` key lists Compose projects. `overweave up` runs them, and `overweave deploy-overlay`
# creates only their networks: docs/compose.md.
compose:
  - file: shop/compose.yaml   # The project's Compose file, or its folder, which also takes compose.override.yaml.
                              # A path on its own stands for this key.
    overrides: [shop/staging.yaml]  # Further files, as with more -f options.
    project: staging          # The project's name, as with -p. By default, it is the name that Compose chooses.
    env_files: [shop/staging.env]  # Files of variables in place of .env, as with --env-file.
    profiles: [metrics]       # The active profiles, as with --profile.
    any_commit: true          # `up` may deploy a commit that lacks the running one, as for changing branches.
    place: {db: web3, api: [web1, web2]}  # The hosts of services. Any other service stays where it runs.
    fleet_socket: [proxy]     # These services get the fleet socket in place of Docker's: docs/proxy.md. Without the
                              # key, those that have it keep it.
    separate_data: [cache]    # These services may start empty, and have separate data on each host: docs/data.md.
    members:                  # Corrects which services form a cluster: docs/members.md. Each entry is one set, as in
                              # `members: [[etcd1, etcd2, etcd3], sentinel]`.
      - except: [cache]       # These services are in no set.
    detours:                  # Corrects who is led away from a replica that fails: docs/addresses.md.
      clients: [api]          # These services may reach any replica, although they are no proxies.
      except: [cache]         # No call of these services is led to another replica, and they get no detours.
    holds:                    # `false` lets calls fail at once, instead of waiting, while a service of the project
                              # stops and starts: docs/releases.md.
      except: [cache]         # Only the calls of these services don't wait.
    visits:                   # Lists up to 50 requests that must pass: docs/visits.md. `false` turns all visits of the
                              # project off, also the automatic ones.
      - url: https://shop.example.com/health  # The port is a published one. The name is sent to it, and never looked
                              # up. A URL on its own stands for this key.
        status: [200]         # The statuses that pass. By default, all below 400 do.
        text: ok              # A text that the first 256 KB of the response must contain.
        service: proxy        # The service that has the port, also as PROJECT/SERVICE. It is needed only for one in its
                              # host's network, or if several have that port.

# The `networks` key lists additional Docker networks, which `overweave apply-networks` creates and
# removes: docs/networks.md.
networks:
  shop:
    driver: overlay           # The network's driver, which is `overlay`, `bridge`, `macvlan` or `ipvlan`.
    subnets: [10.212.0.0/16]  # The network's subnets. An overlay or a bridge may leave them out.
    mtu: 1500                 # For an overlay, this is the MTU between the hosts. For a bridge, it is the containers'
                              # MTU. macvlan and ipvlan use the MTU of their parent interface.
    internal: false           # If true, containers can't reach the outside through this network.
    attachable: true          # Lets plain containers join a swarm's overlay.
    encrypted: false          # If true, Docker encrypts the overlay with IPsec. This needs a swarm.
    labels: {team: web}       # The network's Docker labels.
    options: {}               # Options for the driver, as for `docker network create -o`.
    containers:               # Lists containers to connect to the network while they run. A container that you delete
                              # from the list is disconnected.
      - host: web1            # The host on which the container runs.
        name: app             # The container's name.
        aliases: [shop-app]   # Further DNS names for the container on this network.
        address: 10.212.0.10  # A fixed address for the container. By default, Docker assigns one.
  lan:
    driver: macvlan
    hosts: [web1, web2]       # The hosts that get the network, by default all. Add new hosts at the end, so that the
                              # other hosts keep their address ranges.
    parent: eth1              # The host interface to which a macvlan or ipvlan network attaches.
    parents: {web2: bond0}    # Overrides `parent` for hosts on which the interface has another name.
    vlan: 50                  # Puts the network into this VLAN. Docker creates and removes the sub-interface, here
                              # eth1.50.
    mode: bridge              # The driver's mode. macvlan has `bridge`, `private`, `vepa` and `passthru`, and ipvlan
                              # has `l2`, `l3` and `l3s`.
    shim: true                # Adds an interface through which a host reaches its own macvlan or ipvlan containers.
    subnets:
      - subnet: 10.0.50.0/24  # The subnet, in an entry of `subnets` that also has the keys below.
        gateway: 10.0.50.1    # The subnet's gateway. The default is the subnet's first address.
        range: 10.0.50.128/25 # Containers get their addresses from this range. The default is the whole subnet.
        slots: 4              # Divides `range` into this many equal parts, of which each host gets one. The default is
                              # 16, or more if there are more hosts.
        ranges: {web2: 10.0.50.192/26} # Gives a host this address range instead of its part of `range`.
        reserved: {printer: 10.0.50.131} # These addresses are never given to a container.

# The `check` key tells `overweave check` and the hosts' monitors which outside targets to probe, and which failures
# to accept: docs/check.md.
check:
  egress: []                  # Lists up to 20 targets that containers must reach. Write HOST:PORT for a TCP probe, or
                              # HOST alone for a ping.
  accept:                     # Lists up to 200 failures that you intend, so that they don't make the network count as
                              # unhealthy.
    - finding: egress.fleet   # The name of the check that may fail. The part before the dot, such as `egress`, covers
                              # all checks that start with it.
      hosts: [web1]           # Accepts the failure only for these hosts. The default is all hosts.
      containers: [batch-*]   # Accepts the failure only for containers with these names, which may have wildcards. The
                              # default is all containers.
      reason: they get no egress # Your reason for accepting the failure, which reports show.
