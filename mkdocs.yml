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
  - Home: index.md
  - Decide:
      - compare.md
      - on-the-hosts.md
      - security.md
  - Deploy:
      - start.md
      - logins.md
      - fabfile.md
      - containers.md
      - up.md
      - compose-tutorial.md
      - compose.md
      - differences.md
      - inventories.md
      - backends.md
      - routed.md
      - routed-firewall.md
      - flannel.md
      - policy.md
      - bgp.md
      - flows.md
  - Operate:
      - hosts.md
      - swarm.md
      - tunnel.md
      - networks.md
      - monitoring.md
      - watch.md
      - bench.md
      - playbooks.md
      - upgrading.md
  - Fix:
      - troubleshooting.md
      - check.md
      - doctor.md
      - diagnosis.md
      - trace.md
      - services.md
      - advisories.md
  - Learn:
      - concepts.md
      - glossary.md
      - scenarios/README.md
      - scenarios/default-bridge.md
      - scenarios/user-defined-bridge.md
      - scenarios/two-bridges.md
      - scenarios/published-port.md
      - scenarios/host-container-none.md
      - scenarios/overlay-by-swarm.md
      - scenarios/macvlan.md
  - Reference:
      - reference/tasks.md
      - reference/inventory.md
      - reference/exit-codes.md
      - reference/reports.md
      - reference/measurements.md
  - Docker up to 20.10:
      - cluster-store/README.md
      - cluster-store/store.md
      - cluster-store/etcd.md
      - cluster-store/backup.md
      - cluster-store/migrate.md
      - cluster-store/playbooks.md
      - cluster-store/overlay-by-consul.md
      - cluster-store/overlay-by-etcd.md
  - Contribute:
      - contributing/architecture.md
      - contributing/extend.md
      - contributing/tests.md
      - contributing/lab.md
      - contributing/decisions.md
