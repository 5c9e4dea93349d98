"""Directories that a driver keeps between runs, and in which it overwrites and deletes files."""

from pathlib import Path

from system.harness.broker import HarnessError


def claim(directory: Path, driver: str, option: str) -> None:
    """Marks a new or empty directory as the driver's. Refuses one that has files and lacks the driver's marker."""
    marker = directory / f".{driver}"
    if marker.is_file():
        return
    if directory.exists() and (not directory.is_dir() or any(directory.iterdir())):
        raise HarnessError(f"{directory} has data that {driver} has not marked as its own. Move it, or choose another {option}")
    directory.mkdir(parents=True, exist_ok=True)
    marker.touch()
