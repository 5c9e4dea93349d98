"""Renders a message as one line that is equal for two brokers that behave alike.

Fields that have their default are left out. Topic ids become `#name`, and values that differ between runs become `*`.
The arrays of a response are sorted, unless their order has a meaning.
"""

import base64
import json
import re
from typing import Any

from system.harness.batches import read_batches
from system.harness.schema import NO_ID, Field, Message, decode, schema

ERRORS = {
    -1: "UNKNOWN_SERVER_ERROR", 1: "OFFSET_OUT_OF_RANGE", 3: "UNKNOWN_TOPIC_OR_PARTITION", 5: "LEADER_NOT_AVAILABLE",
    6: "NOT_LEADER_OR_FOLLOWER", 12: "OFFSET_METADATA_TOO_LARGE", 14: "COORDINATOR_LOAD_IN_PROGRESS",
    15: "COORDINATOR_NOT_AVAILABLE", 16: "NOT_COORDINATOR", 22: "ILLEGAL_GENERATION", 23: "INCONSISTENT_GROUP_PROTOCOL",
    24: "INVALID_GROUP_ID", 25: "UNKNOWN_MEMBER_ID", 26: "INVALID_SESSION_TIMEOUT", 27: "REBALANCE_IN_PROGRESS",
    29: "TOPIC_AUTHORIZATION_FAILED", 30: "GROUP_AUTHORIZATION_FAILED", 31: "CLUSTER_AUTHORIZATION_FAILED",
    35: "UNSUPPORTED_VERSION", 40: "INVALID_CONFIG", 42: "INVALID_REQUEST", 47: "INVALID_PRODUCER_EPOCH",
    48: "INVALID_TXN_STATE", 51: "CONCURRENT_TRANSACTIONS", 68: "NON_EMPTY_GROUP", 69: "GROUP_ID_NOT_FOUND",
    45: "OUT_OF_ORDER_SEQUENCE_NUMBER", 49: "INVALID_PRODUCER_ID_MAPPING", 50: "INVALID_TRANSACTION_TIMEOUT",
    55: "OPERATION_NOT_ATTEMPTED", 90: "PRODUCER_FENCED", 120: "TRANSACTION_ABORTABLE",
    74: "FENCED_LEADER_EPOCH", 79: "MEMBER_ID_REQUIRED", 81: "GROUP_MAX_SIZE_REACHED", 82: "FENCED_INSTANCE_ID",
    86: "GROUP_SUBSCRIBED_TO_TOPIC", 88: "UNSTABLE_OFFSET_COMMIT", 95: "INVALID_UPDATE_VERSION",
    100: "UNKNOWN_TOPIC_ID", 110: "FENCED_MEMBER_EPOCH",
    111: "UNRELEASED_INSTANCE_ID", 112: "UNSUPPORTED_ASSIGNOR", 113: "STALE_MEMBER_EPOCH", 121: "INVALID_RECORD_STATE",
    122: "SHARE_SESSION_NOT_FOUND", 123: "INVALID_SHARE_SESSION_EPOCH", 124: "FENCED_STATE_EPOCH",
    128: "INVALID_REGULAR_EXPRESSION", 129: "REBOOTSTRAP_REQUIRED", 133: "SHARE_SESSION_LIMIT_REACHED",
}
VOLATILE = {"Port", "ProducerId", "LogDir", "TotalBytes", "UsableBytes"}
ORDERED = {"AcquiredRecords", "StateBatches", "Synonyms"}
EMBEDDED = {"Metadata": "ConsumerProtocolSubscription", "MemberMetadata": "ConsumerProtocolSubscription",
            "Assignment": "ConsumerProtocolAssignment", "MemberAssignment": "ConsumerProtocolAssignment"}


def id_text(topic_id: bytes) -> str:
    return base64.urlsafe_b64encode(topic_id).decode().rstrip("=")


def natural(text: str) -> list[str]:
    """A sort key that puts 2 before 10."""
    return [part.zfill(20) if part.isdigit() else part for part in re.split(r"(\d+)", text)]


class Renderer:
    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        # Text that differs between runs, such as a generated member id, and what stands for it.
        self.aliases: dict[str, str] = {}

    def message(self, name: str, version: int, message: Message) -> str:
        return self.struct(schema(name).fields, version, message, is_sorted=not name.endswith("Request"))

    def text(self, text: str) -> str:
        for actual, alias in list(self.aliases.items()):
            text = text.replace(actual, alias)
        text = text.replace(self.prefix, "")
        return text if re.fullmatch(r"[\w.#/:*-]+", text) and text != "null" else json.dumps(text)

    def struct(self, fields: list[Field], version: int, message: Message, is_sorted: bool) -> str:
        present = [item for item in fields if version in item.versions and item.name in message]
        shown = [item for item in present if item.name in VOLATILE or message[item.name] != item.default]
        return " ".join(f"{item.name}={self.field(item, version, message[item.name], is_sorted)}" for item in shown)

    def field(self, item: Field, version: int, value: Any, is_sorted: bool) -> str:
        if value is None:
            return "null"
        if not item.is_array:
            return self.element(item, version, value, is_sorted)
        elements = [self.element(item, version, each, is_sorted) for each in value]
        return f"[{' '.join(sorted(elements, key=natural) if is_sorted and item.name not in ORDERED else elements)}]"

    def element(self, item: Field, version: int, value: Any, is_sorted: bool) -> str:
        if item.fields:
            return f"{{{self.struct(item.fields, version, value, is_sorted)}}}"
        if item.name in VOLATILE and value != -1:
            return "*"
        if item.name.endswith("ErrorCode"):
            return ERRORS.get(value, str(value))
        if item.type == "uuid":
            return "0" if value == NO_ID else self.text(id_text(value))
        if item.type == "records":
            return f"<{' '.join(f'{b.first}-{b.last}' + ':marker' * b.is_control for b in read_batches(value))}>"
        if item.type == "bytes":
            return self.embedded(item.name, value)
        return self.text(value) if item.type == "string" else str(value).lower()

    def embedded(self, name: str, data: bytes) -> str:
        """The subscription or assignment of a classic consumer; any other bytes in hexadecimal."""
        version = int.from_bytes(data[:2], "big")
        try:
            return f"v{version}{{{self.message(EMBEDDED[name], version, decode(EMBEDDED[name], version, data[2:]))}}}"
        except (KeyError, ValueError):
            return f"0x{data.hex()}"
