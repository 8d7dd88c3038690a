"""Throughput and latency of the overlay, compared with the underlay: `fab bench-overlay`."""
