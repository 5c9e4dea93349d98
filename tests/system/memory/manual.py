"""Reads the memory table of docs/troubleshooting.md, and the figure for full load in docs/operate.md."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from system.harness.broker import ROOT
from system.harness.expectation import expect

MIB = 1 << 20
UNITS = {"bytes": 1, "KiB": 1 << 10, "MiB": MIB}
FACTORS = {"an eighth": 1 / 8, "a quarter": 1 / 4, "half": 1 / 2, "twice": 2, "three times": 3, "four times": 4}


class Row(NamedTuple):
    use: str
    limit: str

    def _find(self, phrase: str, figure: str) -> str:
        found = re.findall(re.escape(phrase).replace("_", figure), self.limit, re.IGNORECASE)
        expect(found, f"the manual's row {self.use!r} does not say {phrase!r}")
        return str(found[0])

    def size(self, phrase: str = "_") -> int:
        """The bytes that the row has at the `_` of `phrase`."""
        number, unit = self._find(phrase, rf"(\d+ (?:{'|'.join(UNITS)}))").split()
        return int(number) * UNITS[unit]

    def factor(self, phrase: str = "_") -> float:
        return FACTORS[self._find(phrase, f"({'|'.join(FACTORS)})").lower()]

    def setting(self, settings: Mapping[str, int]) -> int:
        """The value of the first setting that the row names."""
        return settings[self._find("`_`", r"([a-z.]+)")]


def read_section(page: str, heading: str) -> str:
    """Without the targets of links."""
    section = (ROOT / page).read_text(encoding="utf-8").partition(f"\n{heading}\n")[2].partition("\n#")[0]
    return re.sub(r"\[(.*?)\]\(.*?\)", r"\1", section)


LIMITS = read_section("docs/troubleshooting.md", "## Memory limits")
TABLE = {use: Row(use, limit) for use, limit in re.findall(r"^\| (.*?) \| (.*) \|$", LIMITS, re.MULTILINE)[1:]}
FULL_LOAD = Row("Memory in docs/operate.md", read_section("docs/operate.md", "## Memory"))
