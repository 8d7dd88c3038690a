"""`--open-firewall`: the rules that a fleet needs, in the firewall of each of its hosts."""
