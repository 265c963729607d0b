"""``test_programs.py`` runs the programs in ``*/programs``; pytest does not collect them itself."""

collect_ignore_glob = ["*/programs/*"]
