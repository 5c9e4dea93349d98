"""The memory table of docs/operate.md, held against a broker."""
