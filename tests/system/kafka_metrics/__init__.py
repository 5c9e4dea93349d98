"""Tests of the metrics under Kafka's names."""
