import os

import django

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")
django.setup()  # before any model is imported

from shop import traces  # noqa: E402
from shop.actors import Customer  # noqa: E402, F401

traces.set_up()
