"""The modes of bench-changes."""
