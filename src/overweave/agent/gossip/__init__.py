"""The gossip protocol of engines with a cluster store, and its repair after a boot."""
