"""Lets ``quorate_actors`` run on the shared node."""

from typing import NamedTuple

import pytest


class _SharedNode(NamedTuple):
    hosts: str


@pytest.fixture
def quorate_server(request, hosts):
    """The plugin's own server only for a test whose mark gives it settings."""
    if request.node.get_closest_marker("quorate_server"):
        return request.getfixturevalue("quorate_server")
    return _SharedNode(hosts)
