"""The reports of a proof, of pairs of hosts or of services."""
