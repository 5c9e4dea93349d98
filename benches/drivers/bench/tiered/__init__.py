"""The parts of bench-tiered."""
