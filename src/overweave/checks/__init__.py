"""Gathers the fleet's facts, and finds faults: before a change, after it, on request, and all the time."""
