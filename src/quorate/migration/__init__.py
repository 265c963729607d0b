"""Reads the replicated objects that earlier releases have stored.

    level1/            objects and classes in the form of feature level 1
    behaviour          what becomes of a class that is stored with behaviour 1
    checked_object     an object of such a class in a runner
    released_classes   the shipped classes as each release had them, from the texts in ``released/``

Other packages import these modules only inside functions, when they meet such data. So a node
without any never loads this package.
"""
