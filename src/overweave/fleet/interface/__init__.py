"""The interfaces between shared code and the backends, and the lookup of their implementations."""
