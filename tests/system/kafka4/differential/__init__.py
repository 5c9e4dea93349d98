"""The differential test: Thalweg and Kafka 4.4.0 get the same seeded sequences of requests, and must respond alike."""
