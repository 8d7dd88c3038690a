"""The releases of a project: what the hosts keep of them, and the way back to one."""
