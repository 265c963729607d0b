"""``quorate cluster control``: the controller that the Helm chart runs beside the nodes.

    plan.py       decides the next step; pure
    machines.py   the same for pods that are machines
    api.py        the few requests to the Kubernetes API
    control.py    the command: look, decide, act

It keeps no state, so it can be stopped at any moment. The nodes serve without it.
"""
