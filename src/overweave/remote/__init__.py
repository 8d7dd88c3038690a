"""Everything that touches a host. The layers above only plan; this one queries and changes hosts."""
