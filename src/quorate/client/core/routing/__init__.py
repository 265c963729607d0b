"""One namespace over several groups: pure, like the sessions that it drives."""
