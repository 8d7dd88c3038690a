"""Throughput and latency of the overlay, compared with the underlay: `overweave bench-overlay`."""
