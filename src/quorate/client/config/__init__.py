"""A client's configuration, from the arguments of ``connect``, a URL and the environment."""
