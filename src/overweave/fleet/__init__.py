"""The connected hosts, and what a backend must answer about them.

session.py has the connections and the state of a run, which every task uses. interface/ has what shared code
may ask of a backend and of a data path.
"""
