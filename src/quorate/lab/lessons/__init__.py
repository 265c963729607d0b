"""The lessons of ``quorate learn``: narrated runs (``stories/``) and ``experiments/``.

Both are computed from the real code each time, and fail if their text does not match the result.
"""
