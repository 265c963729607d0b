"""Helpers that tests, benchmarks and generators share."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
