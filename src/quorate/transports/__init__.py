"""What nodes, clients and workers put between a socket and an asyncio protocol."""
