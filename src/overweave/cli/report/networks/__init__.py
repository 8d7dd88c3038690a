"""The reports about networks, their flows and forwarded ports."""
