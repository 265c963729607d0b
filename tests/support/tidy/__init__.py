"""The coding rules: functions from a parsed file to its findings."""
