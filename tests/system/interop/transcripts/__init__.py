"""Compares the command-line tools with Kafka's."""
