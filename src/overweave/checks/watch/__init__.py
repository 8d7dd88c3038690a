"""`overweave watch`: follows each host, through its monitor or with probes, and keeps the state of the
fleet."""
