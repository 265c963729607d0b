"""A database for each test. With pytest-django, use its fixture ``transactional_db`` instead."""

import os

import django
import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connections

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
django.setup()


@pytest.fixture
def transactional_db(tmp_path):
    settings.DATABASES["default"]["NAME"] = tmp_path / "shop.sqlite3"
    call_command("migrate", verbosity=0)
    yield
    connections.close_all()
