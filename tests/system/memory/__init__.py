"""The memory table of docs/troubleshooting.md, held against a broker."""
