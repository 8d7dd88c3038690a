"""The reports of `fab trace`."""
