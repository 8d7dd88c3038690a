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
  - Start:
      - start.md
      - tutorial.md
      - take-over.md
      - up.md
      - projects.md
      - logins.md
      - proxy.md
  - Change:
      - change.md
      - images.md
  - Release and go back: releases.md
  - Addresses belong to services: addresses.md
  - In production:
      - production.md
      - ci.md
      - alerts.md
      - backups.md
  - Data: data.md
  - Survive the loss of a host: survive.md
  - Members of a cluster: members.md
  - Hosts:
      - hosts.md
      - patch.md
      - fail-over.md
      - playbooks.md
      - upgrading.md
      - on-the-hosts.md
  - Go back to plain Compose: leave.md
  - Check and fix:
      - check.md
      - health.md
      - visits.md
      - monitoring.md
      - troubleshooting.md
      - trace.md
  - Understand:
      - concepts.md
      - security.md
      - compare.md
      - scenarios/README.md
  - Networks:
      - containers.md
      - compose.md
      - networks.md
      - backends.md
      - swarm.md
      - routed.md
      - tunnel.md
      - policy.md
      - bgp.md
  - Consul:
      - cluster-store/README.md
      - cluster-store/store.md
      - cluster-store/backup.md
  - Reference:
      - reference/tasks.md
      - reference/inventory.md
      - reference/reports.md
      - reference/projects.md
      - reference/releases.md
      - reference/data.md
      - reference/hosts.md
      - reference/addresses.md
      - reference/health.md
      - reference/measurements.md
  - Contribute:
      - contributing/architecture.md
      - contributing/decisions.md
      - contributing/extend.md
      - contributing/tests.md
