"""Names the cause of a failed probe, from where its packets ended and what the kernel reports there."""
