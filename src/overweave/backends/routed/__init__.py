"""A bridge on each host with its own slice of one range, routes between the hosts, and an agent for names."""
