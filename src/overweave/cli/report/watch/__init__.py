"""The screen and the JSON of `fab watch`."""
