"""The implementation of `update-tables`. Importing a module with tables registers them."""

from . import brokers, comparisons, matching, networks
from .runner import TABLES

__all__ = ["TABLES", "brokers", "comparisons", "matching", "networks"]
