"""Tiered storage on a real S3 server, and beside Apache Kafka with Aiven's plugin."""
