"""Access to the kernel: sockets, packets, netlink, namespaces and commands."""
