"""`overweave check`: measures what the users' containers depend on, and explains it with doctor and the
proof."""
