"""kafka-python over SASL_SSL: writes and reads with SCRAM, and gets an error for a wrong password.

    kafka_python_secured.py HOST:PORT AUTHORITY TOPIC USER PASSWORD
"""

import sys

from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError

RECORDS = 200


def main(address: str, authority: str, topic: str, user: str, password: str) -> None:
    def settings(secret: str) -> dict[str, object]:
        return {"bootstrap_servers": address, "security_protocol": "SASL_SSL", "ssl_cafile": authority,
                "sasl_mechanism": "SCRAM-SHA-256", "sasl_plain_username": user, "sasl_plain_password": secret}

    producer = KafkaProducer(**settings(password))
    sent = [producer.send(topic, b"from python").get(timeout=20) for _ in range(RECORDS)]
    producer.close()
    consumer = KafkaConsumer(**settings(password), consumer_timeout_ms=10_000)
    partition = TopicPartition(topic, sent[0].partition)
    consumer.assign([partition])
    consumer.seek(partition, sent[0].offset)
    read = sum(next(consumer).value == b"from python" for _ in range(RECORDS))
    consumer.close()
    assert read == RECORDS, f"{read} of {RECORDS} records were read"
    try:
        KafkaProducer(**settings("wrong"), max_block_ms=3000).send(topic, b"from nobody").get(timeout=5)
    except KafkaError as error:
        print(f"{RECORDS} records written and read; a wrong password: {type(error).__name__}")
    else:
        sys.exit("a wrong password was accepted")


if __name__ == "__main__":
    main(*sys.argv[1:])
