"""The parts of `bench-groups`."""
