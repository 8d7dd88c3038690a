"""A read-only Docker socket that shows the containers of all hosts.

    engine -> follower -> exchange ==(TCP, signed)==> exchange -> view -> api -> main -> proxy

The follower and the exchange run in the monitors. The rest is a server without any privilege.
"""
