"""The system tests, which run real brokers and clients. `tests/run` lists and starts their programs."""
