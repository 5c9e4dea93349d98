"""Where Thalweg deliberately responds otherwise than Kafka 4.4.0. An entry that no longer matches fails its sequence."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Difference:
    sequences: tuple[str, ...]
    # A regular expression for Kafka's transcript, and its replacement.
    kafka: str
    thalweg: str
    reason: str


DIFFERENCES: list[Difference] = [
    Difference(("queue.waiting_fetch_gets_new_and_released_records",), "after MaxWaitMs", "before MaxWaitMs",
               "Released records end a waiting fetch at once. Here Kafka lets it wait until its timeout."),
]
