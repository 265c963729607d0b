"""One Chromium for each file of tests. An error in its console fails the test."""

import pytest

from support.browser import CHROMIUM, Browser


@pytest.fixture(scope="module")
def chromium():
    if CHROMIUM is None:
        pytest.skip("Chromium is missing: run `make browser`")
    with Browser() as running:
        yield running


@pytest.fixture
def browser(chromium):
    chromium.errors.clear()
    chromium.emulate()
    yield chromium
    chromium.leave()
    assert chromium.errors == []
