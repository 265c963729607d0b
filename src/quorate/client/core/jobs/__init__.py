"""The decisions of periodic jobs: what runs next, and on which process."""
