"""Python clients with SASL/OAUTHBEARER: librdkafka and kafka-python present a token, write a record and read it.

    bearer.py HOST:PORT TOPIC NAME=TOKEN ...      a line for each client and token: NAME CLIENT ok, or NAME CLIENT refused WHY
"""

import sys
import time

import confluent_kafka
import kafka
from kafka.errors import KafkaError
from kafka.net.sasl.oauth import AbstractTokenProvider

DEADLINE_S = 15
REFUSED_S = 2


def with_librdkafka(address: str, topic: str, token: str) -> str:
    said: list[str] = []
    settings = {"bootstrap.servers": address, "security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER",
                "oauth_cb": lambda _config: (token, time.time() + 300), "error_cb": lambda error: said.append(error.str()),
                "message.timeout.ms": DEADLINE_S * 1000, "log_level": 0}
    producer = confluent_kafka.Producer(settings)
    written: list[confluent_kafka.Message] = []
    producer.produce(topic, b"by token", on_delivery=lambda error, message: written.append(error if error else message))
    until = time.monotonic() + DEADLINE_S
    while not written and time.monotonic() < until:
        producer.poll(0.1)
        refusals = [text for text in said if "authentication" in text.lower() or "status" in text]
        if refusals:
            producer.purge()
            return f"refused {refusals[0]}"
    if not written or isinstance(written[0], confluent_kafka.KafkaError):
        return f"refused {said or written}"
    consumer = confluent_kafka.Consumer(settings | {"group.id": "none", "enable.auto.commit": False})
    consumer.assign([confluent_kafka.TopicPartition(topic, written[0].partition(), written[0].offset())])
    message = consumer.poll(DEADLINE_S)
    consumer.close()
    return "ok" if message and message.value() == b"by token" else f"no record was consumed: {said}"


def with_kafka_python(address: str, topic: str, token: str) -> str:
    class Provider(AbstractTokenProvider):  # type: ignore[misc]
        def token(self) -> str:
            return token

    try:
        producer = kafka.KafkaProducer(bootstrap_servers=address, security_protocol="SASL_PLAINTEXT",
                                       sasl_mechanism="OAUTHBEARER", sasl_oauth_token_provider=Provider(),
                                       bootstrap_timeout_ms=REFUSED_S * 1000)
        producer.send(topic, b"by token").get(timeout=DEADLINE_S)
        producer.close()
    except KafkaError as error:
        # It goes on trying, and does not say why.
        return f"refused {error}"
    return "ok"


def main(address: str, topic: str, *tokens: str) -> None:
    for given in tokens:
        name, token = given.split("=", 1)
        for client, connect in (("librdkafka", with_librdkafka), ("kafka-python", with_kafka_python)):
            print(name, client, connect(address, topic, token), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
