"""What Overweave assumes of Docker beyond its documented API. tests/lab/docker_insides.py has a check of
each value, and names the tables and scripts that have further ones."""

ENGINE_PID_FILE = "/run/docker.pid"
DATA_ROOT = "/var/lib/docker"
KEY_FILE = "/etc/docker/key.json"

# Below the data root.
ENGINE_ID_FILE = "engine-id"
CONTAINER_FILE = "containers/{}/config.v2.json"
NETWORK_DATABASE = "network/files/local-kv.db"
VOLUME_DATABASE = "volumes/metadata.db"
SWARM_FOLDER = "swarm"
SWARM_STATE_FILE = "swarm/docker-state.json"
NODE_CERTIFICATE = "swarm/certificates/swarm-node.crt"
NODE_KEY = "swarm/certificates/swarm-node.key"
OWN_CONTAINERD_ROOT = "containerd/daemon"

CONTAINERD_SOCKET = "/run/containerd/containerd.sock"
CONTAINERD_ROOT = "/var/lib/containerd"
# Of a containerd that the engine starts, or from 29.8 on may have inside, with only a socket there.
OWN_CONTAINERD_FOLDER = "/run/docker/containerd"

DEFAULT_BRIDGE = "docker0"
GATEWAY_BRIDGE = "docker_gwbridge"
NETWORK_BRIDGE = "br-{:.12}"
HOST_DEVICE_PATTERN = f"docker[0-9]+|{GATEWAY_BRIDGE}|br-[0-9a-f]{{12}}|veth.*"
OVERLAY_BRIDGE = "br0"
VXLAN_DEVICE_PATTERN = "vx-[0-9a-f]{6}-.+"

# Files of namespaces, and the names that `docker network inspect` shows.
DOCKER_NETNS_FOLDER = "/var/run/docker/netns"
INGRESS_NAMESPACE = DOCKER_NETNS_FOLDER + "/ingress_sbox"
BALANCER_NAMESPACE = DOCKER_NETNS_FOLDER + "/lb_{:.9}"
SANDBOX_SUFFIX = "-sbox"
INGRESS_SANDBOX = f"ingress{SANDBOX_SUFFIX}"
BALANCER_PREFIX = "lb-"
GATEWAY_ENDPOINT_PREFIX = "gateway_"

CHAIN_PREFIX = "DOCKER"
NAT_CHAIN = "DOCKER"
USER_CHAIN = "DOCKER-USER"
ISOLATION_CHAIN = "DOCKER-ISOLATION-STAGE-1"
# With the firewall backend nftables.
BRIDGES_TABLE, ENCRYPTION_TABLE = "docker-bridges", "docker-overlay"
BRIDGE_CHAIN, ISOLATION_COMMENT = "filter-forward-in__{}", "ICC"
BALANCER_TABLE, BALANCER_MAP = "docker-lb-nat", "nat-service-vip"

GOSSIP_PORT = 7946
RESOLVER_ADDRESS = "127.0.0.11"
FIRST_VNI = 4096
