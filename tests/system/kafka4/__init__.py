"""Compares Thalweg with Kafka 4."""
