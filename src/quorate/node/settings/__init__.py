"""Node settings: their definitions, and parsing of flags, environment variables and files."""
