"""A change to projects as a value, with its planner, rounds and undo. operations/change.py runs it."""
