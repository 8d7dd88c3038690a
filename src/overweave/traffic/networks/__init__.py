"""`overweave networks`: lists and draws the networks that exist."""
