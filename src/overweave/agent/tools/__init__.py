"""The hosts' part of `fab bench-overlay`, `fab flows` and `fab forward`."""
