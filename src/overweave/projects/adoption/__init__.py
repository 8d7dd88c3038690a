"""Takes over a project that plain Compose runs: what differs, and the release to which a rollback returns."""
