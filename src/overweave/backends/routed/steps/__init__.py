"""The steps that change a host's part of a routed network."""
