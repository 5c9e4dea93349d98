"""Sends seeded, damaged record batches to Thalweg and to Kafka, and compares what they make of them."""
