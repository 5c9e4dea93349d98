"""Tests with real clients and real Kafka. README.md lists the programs."""
