"""The encrypted tunnel between the hosts, through which the whole overlay runs.

A deployment installs it before everything else, and a teardown removes it after everything else. All other
phases follow by themselves, because `overlay.underlay.addresses` gives them the hosts' addresses in the
tunnel.
"""
