"""A seeded search over admin operations, backups, restores and interruptions."""
