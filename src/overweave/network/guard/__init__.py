"""The packet filters that keep strangers out of the overlay, and the overlay in its tunnel."""
