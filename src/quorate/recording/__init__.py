"""Records the inputs of a node's pure server, and replays them (docs/recording.md)."""
