"""The daemon that repeats the measurements of `fab check`, and the hosts' part of `fab watch`."""
