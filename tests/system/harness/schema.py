"""A codec for Kafka's messages, driven by the schemas in Kafka's jars, and a connection that uses it.

It shares nothing with Thalweg's codecs. The schemas are those of Kafka 4.4.0, unless the caller names another `release`.
A message is a dict with Kafka's field names. A missing field has its default, and a field that a version lacks is left out.
"""

import json
import re
import struct
import threading
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import cache
from io import BytesIO
from typing import Any

from system.harness import wire
from system.harness.expectation import DEADLINE_S
from system.harness.node import KAFKA_VERSION, jars
from system.harness.wire import unsigned_varint

Message = dict[str, Any]
NUMBERS = {"bool": ">?", "int8": ">b", "int16": ">h", "uint16": ">H", "int32": ">i", "int64": ">q", "float64": ">d"}
NO_ID = bytes(16)
# Opening the jar is slow, so only one thread does it.
JAR_LOCK = threading.Lock()


def versions(text: str) -> range:
    """Parses `none`, `3`, `1-4` and `2+`."""
    if text == "none":
        return range(0)
    first, _, last = text.rstrip("+").partition("-")
    return range(int(first), 1 << 15 if text.endswith("+") else int(last or first) + 1)


@dataclass
class Field:
    name: str
    type: str
    is_array: bool
    versions: range
    tag: int | None
    is_nullable: bool
    default: Any
    fields: list[Field] = field(default_factory=list)


@dataclass
class Schema:
    api_key: int
    versions: range
    flexible: range
    fields: list[Field]


def default_of(kind: str, stated: object) -> Any:
    if stated == "null":
        return None
    if kind == "bool":
        return str(stated).lower() == "true"
    if kind in NUMBERS:
        return int(str(stated or 0), 0) if kind != "float64" else 0.0
    if kind.startswith("[]"):
        return []
    return {"string": stated or "", "uuid": NO_ID, "bytes": b"", "records": None}.get(kind, {})


def parse_field(source: Message, shared: dict[str, Any]) -> Field:
    kind = source["type"].removeprefix("[]")
    nested = [parse_field(inner, shared) for inner in source.get("fields") or shared.get(kind, [])]
    return Field(source["name"], kind, kind != source["type"], versions(source["versions"]),
                 int(source["tag"]) if "tag" in source else None, "nullableVersions" in source,
                 default_of(source["type"], source.get("default")), nested)


@cache
def clients_jar(release: str) -> zipfile.ZipFile:
    return zipfile.ZipFile(next(jars(release).glob("kafka-clients-*.jar")))


@cache
def schema(name: str, release: str = KAFKA_VERSION) -> Schema:
    with JAR_LOCK:
        text = clients_jar(release).read(f"common/message/{name}.json").decode()
    source = json.loads(re.sub(r"(?m)^\s*//.*$", "", text))
    shared = {common["name"]: common["fields"] for common in source.get("commonStructs", [])}
    return Schema(source.get("apiKey", -1), versions(source["validVersions"]), versions(source["flexibleVersions"]),
                  [parse_field(item, shared) for item in source["fields"]])


class Encoder:
    def __init__(self, version: int, is_flexible: bool) -> None:
        self.version, self.is_flexible = version, is_flexible

    def struct(self, fields: list[Field], message: Message) -> bytes:
        if unknown := message.keys() - {item.name for item in fields}:
            raise KeyError(f"the schema has no field {sorted(unknown)}")
        present = [item for item in fields if self.version in item.versions]
        plain = b"".join(self.field(item, message.get(item.name, item.default)) for item in present if item.tag is None)
        tagged = [(item.tag, self.field(item, message[item.name])) for item in present
                  if item.tag is not None and item.name in message]
        tags = b"".join(unsigned_varint(tag) + unsigned_varint(len(data)) + data for tag, data in tagged)
        return plain + unsigned_varint(len(tagged)) + tags if self.is_flexible else plain

    def field(self, item: Field, value: Any) -> bytes:
        if item.is_array:
            return self.length(value, ">i") + b"".join(self.element(item, each) for each in value or [])
        if item.fields and item.is_nullable:
            return b"\xff" if value is None else b"\x01" + self.element(item, value)
        return self.element(item, value)

    def element(self, item: Field, value: Any) -> bytes:
        if item.fields:
            return self.struct(item.fields, value)
        if item.type in NUMBERS:
            return struct.pack(NUMBERS[item.type], value)
        if item.type == "uuid":
            return bytes(value)
        data = value.encode() if isinstance(value, str) else value
        return self.length(data, ">h" if item.type == "string" else ">i") + (data or b"")

    def length(self, value: Any, form: str) -> bytes:
        count = -1 if value is None else len(value)
        return unsigned_varint(count + 1) if self.is_flexible else struct.pack(form, count)


class Decoder:
    def __init__(self, data: bytes, version: int = 0, is_flexible: bool = False) -> None:
        self.source, self.version, self.is_flexible = BytesIO(data), version, is_flexible

    def take(self, count: int) -> bytes:
        data = self.source.read(count)
        if len(data) != count:
            raise ValueError("the message is truncated")
        return data

    def number(self, form: str) -> Any:
        return struct.unpack(form, self.take(struct.calcsize(form)))[0]

    def unsigned_varint(self) -> int:
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.unsigned_varint() << 7

    def varint(self) -> int:
        zigzag = self.unsigned_varint()
        return zigzag >> 1 ^ -(zigzag & 1)

    def struct(self, fields: list[Field]) -> Message:
        present = [item for item in fields if self.version in item.versions]
        message = {item.name: self.field(item) if item.tag is None else item.default for item in present}
        for _ in range(self.unsigned_varint() if self.is_flexible else 0):
            tag, _size = self.unsigned_varint(), self.unsigned_varint()
            known = next((item for item in present if item.tag == tag), None)
            if known is None:
                raise ValueError(f"version {self.version} has no tag {tag}")
            message[known.name] = self.field(known)
        return message

    def field(self, item: Field) -> Any:
        if item.is_array:
            count = self.length(">i")
            return None if count < 0 else [self.element(item) for _ in range(count)]
        if item.fields and item.is_nullable and self.number(">b") < 0:
            return None
        return self.element(item)

    def element(self, item: Field) -> Any:
        if item.fields:
            return self.struct(item.fields)
        if item.type in NUMBERS:
            return self.number(NUMBERS[item.type])
        if item.type == "uuid":
            return self.take(16)
        count = self.length(">h" if item.type == "string" else ">i")
        if count < 0:
            return None
        return self.take(count).decode() if item.type == "string" else self.take(count)

    def length(self, form: str) -> int:
        return self.unsigned_varint() - 1 if self.is_flexible else int(self.number(form))


def encode(name: str, version: int, message: Message, release: str = KAFKA_VERSION) -> bytes:
    found = schema(name, release)
    return Encoder(version, version in found.flexible).struct(found.fields, message)


def decode(name: str, version: int, data: bytes, release: str = KAFKA_VERSION) -> Message:
    found = schema(name, release)
    decoder = Decoder(data, version, version in found.flexible)
    message = decoder.struct(found.fields)
    if rest := decoder.source.read():
        raise ValueError(f"{len(rest)} bytes follow {name} v{version}")
    return message


def values_of(name: str, value: Any) -> Iterator[Any]:
    """The values of all fields of this name, at any depth."""
    if isinstance(value, dict):
        if name in value:
            yield value[name]
        value = list(value.values())
    for inner in value if isinstance(value, list) else []:
        yield from values_of(name, inner)


def succeeded(response: Message) -> bool:
    return not any(values_of("ErrorCode", response))


class Channel:
    """One connection. Several requests may be in flight. Every failure of the connection is an OSError."""

    def __init__(self, address: str, release: str = KAFKA_VERSION) -> None:
        self.connection, self.release = wire.Connection(address, DEADLINE_S + 20), release
        self.connection.client_id = "test"

    def send(self, api: str, version: int, request: Message) -> None:
        found, body = schema(f"{api}Request", self.release), encode(f"{api}Request", version, request, self.release)
        try:
            self.connection.send(found.api_key, version, body, version in found.flexible)
        except wire.Closed as error:
            raise ConnectionError(f"the broker closed the connection before {api} v{version} was sent") from error

    def receive(self, api: str, version: int) -> Message:
        try:
            _, reader = self.connection.receive()
        except wire.Closed as error:
            raise ConnectionError(f"the broker closed the connection instead of answering {api} v{version}") from error
        has_tags = version in schema(f"{api}Response", self.release).flexible and api != "ApiVersions"
        return decode(f"{api}Response", version, reader.data[reader.position + has_tags:], self.release)

    def call(self, api: str, version: int, **request: Any) -> Message:
        self.send(api, version, request)
        return self.receive(api, version)

    def close(self) -> None:
        self.connection.socket.close()
