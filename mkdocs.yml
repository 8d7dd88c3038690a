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
      - up.md
      - take-over.md
      - on-the-hosts.md
      - logins.md
  - Release:
      - releases.md
      - images.md
      - projects.md
      - ci.md
  - Production:
      - production.md
      - proxy.md
      - alerts.md
      - backups.md
      - members.md
      - survive.md
  - Data and hosts:
      - data.md
      - hosts.md
      - patch.md
      - fail-over.md
      - upgrading.md
      - leave.md
  - Check and fix:
      - check.md
      - visits.md
      - troubleshooting.md
      - trace.md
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
      - cluster-store/README.md
      - cluster-store/store.md
      - cluster-store/backup.md
      - cluster-store/migrate.md
  - Understand:
      - concepts.md
      - addresses.md
      - security.md
      - compare.md
      - scenarios/README.md
  - Reference:
      - reference/tasks.md
      - playbooks.md
      - reference/inventory.md
      - reference/host-lists.md
      - reference/reports.md
      - reference/projects.md
      - reference/compose-habits.md
      - reference/releases.md
      - reference/data.md
      - reference/hosts.md
      - reference/redundant-shop.md
      - reference/addresses.md
      - reference/health.md
      - reference/checks.md
      - reference/metrics.md
      - reference/networking.md
      - reference/differences.md
      - reference/policy.md
      - reference/host-changes.md
      - reference/security.md
      - reference/cluster-store.md
      - reference/advisories.md
      - reference/measurements.md
  - Contribute:
      - contributing/architecture.md
      - contributing/decisions.md
      - contributing/extend.md
      - contributing/tests.md
