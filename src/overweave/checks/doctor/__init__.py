"""What is wrong with an overlay in use, and the steps that fix it.

Every check gets the same facts and returns faults. A fault has the steps of its remedy, or none if what was
seen can't be explained.
"""
