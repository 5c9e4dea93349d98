"""The recipes of docs/migrate.md, run as printed on month-old records."""
