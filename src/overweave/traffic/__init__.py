"""The tools that look into any network.

networks/ lists and draws what exists, trace/ follows a packet, flows/ lists who talks to whom, forward/
forwards a port, and bench/ measures.
"""
