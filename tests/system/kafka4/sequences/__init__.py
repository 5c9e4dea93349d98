"""Request sequences whose responses are recorded from Kafka."""
