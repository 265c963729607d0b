"""One cluster for all tests here that ask running nodes.

``test_programs.py`` runs the programs in ``*/programs``; pytest does not collect them itself.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from support.harness import Cluster

collect_ignore_glob = ["*/programs/*"]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("cluster"), 3, ["--log-format", "json"]) as running:
        running.start()
        yield running
