"""How clients learn of changes: watches and feeds."""
