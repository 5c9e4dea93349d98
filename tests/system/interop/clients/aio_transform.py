"""The transactional aiokafka client, as described in ../transform.py."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, ConsumerRecord, TopicPartition

RECORDS = 10


async def write(producer: AIOKafkaProducer, name: str, record: ConsumerRecord, value: bytes, offset: int) -> None:
    """One record, and an offset of the group, in the transaction that is open."""
    await producer.send_and_wait(f"{name}-out", value, partition=record.offset % 2)
    await producer.send_offsets_to_transaction({TopicPartition(record.topic, record.partition): offset}, name)


async def transform(bootstrap: str, name: str) -> None:
    consumer = AIOKafkaConsumer(f"{name}-in", bootstrap_servers=bootstrap, group_id=name, enable_auto_commit=False,
                                auto_offset_reset="earliest")
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap, transactional_id=name)
    async with consumer, producer:
        for _ in range(RECORDS):
            record = await consumer.getone()
            async with producer.transaction():
                await write(producer, name, record, record.value, record.offset + 1)
            if record.offset % 2:
                await producer.begin_transaction()
                await write(producer, name, record, b"aborted", 1000)
                await producer.abort_transaction()


async def read(bootstrap: str, name: str) -> None:
    reader = AIOKafkaConsumer(f"{name}-out", bootstrap_servers=bootstrap, isolation_level="read_committed",
                              auto_offset_reset="earliest")
    async with reader:
        for _ in range(RECORDS):
            print((await reader.getone()).value.decode())


async def main(bootstrap: str, name: str) -> None:
    await transform(bootstrap, name)
    await read(bootstrap, name)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
