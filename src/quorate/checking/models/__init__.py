"""Sequential specifications of registers, maps, locks, queues and trees.

Each module holds one family of models; ``model_named`` finds one by name.
A model specifies correct behaviour independently of any implementation.
"""

from quorate.checking.models.catalogue import MODEL_NAMES, model_named

__all__ = ["MODEL_NAMES", "model_named"]
