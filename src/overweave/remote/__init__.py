"""The means to reach, query and change a host: ssh, facts, the common steps, and apply/, which runs plans.

The backends, projects/ and parts of network/ build steps of their own on these.
"""
