"""Stands in for the package `system` when a program of this directory is run by its path, without `tests/run`."""

from pathlib import Path

__path__ = [str(Path(__file__).resolve().parents[1])]
