# The pages of docs/ as a site: `mkdocs serve` to look at it, `mkdocs build` for files. scripts/check builds it.
site_name: Overweave
site_dir: build/site
use_directory_urls: false   # opens from a folder, without a web server
theme:
  name: mkdocs
  color_mode: auto
  user_color_mode_toggle: true
  highlightjs: false        # would be fetched from another site
hooks: [scripts/site_links.py]
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - Map: index.md
  - Sixty seconds: start.md
  - Run containers on it: containers.md
  - How it works:
      - The way of a packet: concepts/packet.md
      - Gossip and store: cluster-store/gossip-and-store.md
      - What a proof is: concepts/proof.md
      - What happens at boot: concepts/boot.md
  - Learn by trying:
      - A lab on this machine: contributing/lab.md
      - Virtual machines by Vagrant: contributing/vagrant.md
      - The classic scenarios: scenarios/README.md
      - The default bridge: scenarios/default-bridge.md
      - A bridge of your own: scenarios/user-defined-bridge.md
      - Two bridges: scenarios/two-bridges.md
      - A published port: scenarios/published-port.md
      - Host, container, none: scenarios/host-container-none.md
      - An overlay by Consul: cluster-store/overlay-by-consul.md
      - An overlay by etcd: cluster-store/overlay-by-etcd.md
      - An overlay by Swarm: scenarios/overlay-by-swarm.md
      - The wire, by macvlan: scenarios/macvlan.md
  - By symptom: troubleshooting.md
  - Playbooks, for what has to be done: playbooks.md
  - Networks in use:
      - What is wrong: doctor.md
      - Why a pair is red: diagnosis.md
      - Services of a swarm: services.md
      - A packet, hop by hop: trace.md
      - All networks of a fleet: networks.md
      - How fast it is, and tuning: bench.md
  - Fleet and store:
      - Inventories, made for you or there already: inventories.md
      - Hosts come and go: hosts.md
      - Large fleets: growth.md
      - The store: cluster-store/store.md
      - Back up and restore the store: cluster-store/backup.md
      - When the store has lost its data: cluster-store/data-lost.md
      - A store in etcd: cluster-store/etcd.md
      - What carries an overlay: backends.md
      - The overlay of a swarm: swarm.md
      - Versions of Docker with known faults: advisories.md
      - An encrypted overlay between any hosts: tunnel.md
      - From a cluster store to a swarm: cluster-store/migrate.md
  - Before you choose it:
      - Is this the right tool?: compare.md
      - What it needs and changes on a host: on-the-hosts.md
      - Security: security.md
  - Reference:
      - The inventory, key by key: reference/inventory.md
      - All tasks: reference/tasks.md
      - Tasks by engine: contributing/engines.md
      - Exit codes: reference/exit-codes.md
      - Reports: reference/reports.md
      - Measurements: reference/measurements.md
  - Inside:
      - Architecture: contributing/architecture.md
      - Add a check, a rule, a backend, a store: contributing/extend.md
      - Decisions: contributing/decisions.md
