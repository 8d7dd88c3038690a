"""What would break, found before anything is changed. Pure: facts in, findings out.

A check is a function of this package that yields findings, and `checks.CHECKS` names it. What it has to
know about hosts is a fact: see `facts.machine` and `facts.between`.
"""
