"""Back up the store, list the backups on hosts, and restore them."""
