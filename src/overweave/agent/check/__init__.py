"""The hosts' part of `fab check`: surveys containers, and plans and makes the measurements."""
