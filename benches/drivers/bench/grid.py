"""A benchmark that measures each combination of some choices, and prints a row for each."""

import argparse
import sys
from collections.abc import Callable, Sequence


def some_of(known: Sequence[str]) -> Callable[[str], list[str]]:
    """The type of an option that lists some of `known`."""
    def parse(text: str) -> list[str]:
        if unknown := set(text.split(",")) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(sorted(unknown))}; choose from {', '.join(known)}")
        return text.split(",")
    return parse


class Table:
    """Markdown. Each row also goes to stderr at once."""

    def __init__(self, columns: Sequence[str]) -> None:
        self.rows = [columns, ["---"] * len(columns)]

    def add(self, *cells: str) -> None:
        self.rows.append(cells)
        print(" | ".join(cells), file=sys.stderr, flush=True)

    def __str__(self) -> str:
        return "\n".join(f"| {' | '.join(row)} |" for row in self.rows)
