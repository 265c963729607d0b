"""``quorate access``: users, grants and quotas (docs/teams.md)."""
