"""What ``hand_over.py`` and ``lock_faults.py`` share."""
