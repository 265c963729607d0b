"""The runner: runs users' classes outside the node.

core       takes work from a node, and answers with the effects of its calls
live       one object: runs a call, and says what it has changed
edits      turns the undo journal of a call into a change (``values/changes.py``)

``objects/work.py`` has the messages, and ``node/objects/runner_process.py`` the process.

See docs/internals/design.md#runners.
"""
