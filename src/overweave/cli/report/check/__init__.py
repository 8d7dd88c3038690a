"""The reports of `fab check`."""
