"""What a sequence uses to send requests and to write its transcript.

`ask` writes the request and the whole response. `call` and the functions that prepare topics and settings write nothing.
A sequence never sleeps to let something happen: it repeats a request with `until`, which writes only the last response.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from system.harness import wire
from system.harness.broker import HarnessError
from system.harness.expectation import DEADLINE_S
from system.harness.schema import Channel, Message, succeeded, values_of
from system.kafka4.rendering import Renderer, id_text
from system.kafka4.single_broker import PASSWORD, USER, Endpoint

# COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR and CONCURRENT_TRANSACTIONS: clients retry them.
TRANSIENT = {14, 15, 16, 51}
TOPIC_RESOURCE, GROUP_RESOURCE = 2, 32
UNKNOWN_ID = b"no such topic id"


class Script:
    """One run of a sequence. Its names begin with `prefix`, which the transcript leaves out."""

    def __init__(self, endpoint: Endpoint, prefix: str) -> None:
        self.endpoint, self.prefix, self.group = endpoint, prefix, f"{prefix}g"
        self.renderer = Renderer(prefix)
        self.renderer.aliases[id_text(UNKNOWN_ID)] = "#unknown"
        self.lines: list[str] = []
        self.ids: dict[str, bytes] = {}
        self.channels: list[Channel] = []
        self.channel = self.connect()
        self.is_quiet = False

    def connect(self, as_user: bool = False) -> Channel:
        channel = Channel(self.endpoint.sasl_address if as_user else self.endpoint.address)
        self.channels.append(channel)
        if as_user:
            channel.call("SaslHandshake", 1, Mechanism="PLAIN")
            channel.call("SaslAuthenticate", 2, AuthBytes=f"\0{USER}\0{PASSWORD}".encode())
        return channel

    def close(self) -> None:
        for channel in self.channels:
            channel.close()

    def name(self, short: str) -> str:
        return f"{self.prefix}{short}"

    def note(self, text: str) -> None:
        self.lines.append(f"# {text.replace(self.prefix, '')}")

    def observe(self, what: str, value: object) -> None:
        """Writes a value that the sequence derived from responses."""
        self.lines += [f"> {what}", f"< {str(value).replace(self.prefix, '')}"]

    @contextmanager
    def quietly(self) -> Iterator[None]:
        """Leaves the requests of the block out of the transcript."""
        before, self.is_quiet = self.is_quiet, True
        yield
        self.is_quiet = before

    def write(self, api: str, version: int, request: Message, response: Message) -> None:
        if not self.is_quiet:
            self.lines.append(f"> {api} v{version} {self.renderer.message(f'{api}Request', version, request)}".rstrip())
            self.lines.append(f"< {self.renderer.message(f'{api}Response', version, response)}".rstrip())

    def call(self, api: str, version: int, via: Channel | None = None, until: Callable[[Message], object] | None = None,
             **request: Any) -> Message:
        """Repeats the request while its error is transient or `until` is false."""
        deadline, pause_s = time.monotonic() + DEADLINE_S, 0.02
        while True:
            response = (via or self.channel).call(api, version, **request)
            is_final = TRANSIENT.isdisjoint(values_of("ErrorCode", response)) and (until is None or until(response))
            if is_final:
                return response
            if time.monotonic() > deadline:
                self.is_quiet = False
                self.write(api, version, request, response)
                raise HarnessError(f"the awaited response did not come within {DEADLINE_S} s")
            time.sleep(pause_s)
            pause_s = min(pause_s * 1.5, 0.3)

    def ask(self, api: str, version: int, via: Channel | None = None, until: Callable[[Message], object] | None = None,
            **request: Any) -> Message:
        response = self.call(api, version, via, until, **request)
        self.write(api, version, request, response)
        return response

    def prepare(self, api: str, version: int, until: Callable[[Message], object] | None = None, **request: Any) -> Message:
        """A request that must succeed."""
        response = self.call(api, version, None, until, **request)
        if not succeeded(response):
            raise HarnessError(f"{api} failed: {self.renderer.message(f'{api}Response', version, response)}")
        return response

    def topic(self, short: str = "t", partitions: int = 1, configs: dict[str, str] | None = None, lead: str = "") -> str:
        """Creates a topic and returns its name, which begins with `lead`."""
        name = lead + self.name(short)
        settings = [{"Name": key, "Value": value} for key, value in (configs or {}).items()]
        created = self.prepare("CreateTopics", 7, timeoutMs=30_000, Topics=[
            {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": settings}])
        self.ids[name] = created["Topics"][0]["TopicId"]
        self.renderer.aliases[id_text(self.ids[name])] = f"#{short}"
        self.await_partitions(name, partitions)
        return name

    def await_partitions(self, topic: str, count: int) -> None:
        asked = [{"PartitionIndex": index, "Timestamp": -1} for index in range(count)]
        self.prepare("ListOffsets", 7, succeeded, ReplicaId=-1, Topics=[{"Name": topic, "Partitions": asked}])
        self.await_metadata()

    def grow(self, topic: str, count: int) -> None:
        self.note(f"{topic} grows to {count} partitions")
        self.prepare("CreatePartitions", 3, Topics=[{"Name": topic, "Count": count, "Assignments": None}], TimeoutMs=30_000)
        self.await_partitions(topic, count)

    def delete_topic(self, topic: str) -> None:
        self.note(f"{topic} is deleted")
        self.prepare("DeleteTopics", 5, TopicNames=[topic], TimeoutMs=30_000)
        self.call(
            "Metadata", 12, until=lambda found: not succeeded(found), Topics=[{"Name": topic}], AllowAutoTopicCreation=False
        )
        self.await_metadata()

    def produce(self, topic: str, *sizes: int, partition: int = 0, age_s: int = 0) -> None:
        """Appends one batch of each size."""
        for size in sizes:
            self.append(topic, wire.batch([b"value"] * size, timestamp=int((time.time() - age_s) * 1000)), partition)

    def append(self, topic: str, batch: bytes, partition: int = 0, transactional_id: str | None = None) -> None:
        self.prepare("Produce", 9, TransactionalId=transactional_id, Acks=-1, TimeoutMs=30_000,
                     TopicData=[{"Name": topic, "PartitionData": [{"Index": partition, "Records": batch}]}])

    def configure(self, settings: dict[str, object], group: str | None = None) -> None:
        """Sets group settings, and waits until the broker has them."""
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group or self.group}
        wanted = {key: str(value) for key, value in settings.items()}
        self.note("settings: " + " ".join(f"{key}={value}" for key, value in wanted.items()))
        self.prepare("IncrementalAlterConfigs", 1, Resources=[
            resource | {"Configs": [{"Name": key, "Value": value} for key, value in wanted.items()]}])
        self.prepare("DescribeConfigs", 4, Resources=[resource | {"ConfigurationKeys": list(wanted)}],
                     until=lambda found: {item["Name"]: item["Value"] for item in found["Results"][0]["Configs"]} == wanted)
        self.await_metadata()

    def await_metadata(self) -> None:
        """Kafka shows a change before its coordinators have it, but passes changes on in order: so this makes another one."""
        name = self.name(f"barrier-{time.monotonic_ns()}")
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": name}
        self.prepare("IncrementalAlterConfigs", 1, Resources=[
            resource | {"Configs": [{"Name": "share.delivery.count.limit", "Value": "3"}]}])
        self.prepare("DescribeConfigs", 4, lambda found: "3" in values_of("Value", found),
                     Resources=[resource | {"ConfigurationKeys": ["share.delivery.count.limit"]}])

    def start_coordinators(self) -> None:
        """Has the internal topics created, as the first client would."""
        for key_type, key in enumerate((self.group, self.group, f"{self.group}:{id_text(UNKNOWN_ID)}:0")):
            self.call("FindCoordinator", 6, KeyType=key_type, CoordinatorKeys=[key])
