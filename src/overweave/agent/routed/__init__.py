"""The daemon of a routed network: its data path, names and policy."""
