"""The layout of one version of every API, and the largest requests that it allows.

A layout is a sequence of fields, separated by spaces:

    i8=V i16=V i32=V i64=V f64=V   a number
    index                          an int32 that counts through its list: a partition
    topic group txn name           a name; the first three exist where the request does not vary them
    'TEXT  null                    a fixed string, or none
    bytes batch uuid producer      empty bytes, a record batch, a topic id, the id and epoch of the producer of `txn`
    [ FIELDS ]  < FIELD >          a list of structs, a list of plain values; a number after the bracket is its own limit
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass

from system.harness import wire
from system.harness.wire import unsigned_varint

NAME_BYTES_MAX = 32_767
ELEMENTS_MAX = 100_000
REQUEST_BYTES_MAX = 2 << 20
# Elements below a name of the largest size that the broker still takes.
ELEMENTS_BELOW_LONG_NAME = 1000
NAMES = ("topic", "group", "txn", "name")
NUMBERS = {"i8": ">b", "i16": ">h", "i32": ">i", "i64": ">q", "f64": ">d"}
BATCH: bytes = wire.batch([b"x"])

# By API key: name, version, whether that is flexible, layout.
APIS: dict[int, tuple[str, int, bool, str]] = {
    0: ("Produce", 7, False, "null i16=1 i32=30000 [ topic [ index batch ] ]"),
    1: ("Fetch", 7, False, "i32=-1 i32=0 i32=0 i32=1000000 i8=0 i32=0 i32=0 [ topic [ index i64=0 i64=-1 i32=10 ] ] "
                           "[ topic < index > ]"),
    2: ("ListOffsets", 1, False, "i32=-1 [ topic [ index i64=-1 ] ]"),
    3: ("Metadata", 4, False, "[ topic ] i8=0"),
    4: ("LeaderAndIsr", 6, True, "i32=0 i32=0 i64=0 i8=0 [ topic uuid [ index i32=0 i32=0 i32=0 i8=1 i32=0 i8=1 i8=1 i8=1 "
                                 "i8=0 i8=0 ] ] i8=1"),
    5: ("StopReplica", 3, True, "i32=0 i32=0 i64=0 [ topic [ index i32=0 i8=0 ] ]"),
    6: ("UpdateMetadata", 7, True, "i32=0 i32=0 i64=0 [ topic uuid i8=1 ] [50000 index i8=1 name ]"),
    7: ("ControlledShutdown", 3, True, "i32=0 i64=0"),
    8: ("OffsetCommit", 2, False, "group i32=-1 ' i64=-1 [ topic [ index i64=0 ' ] ]"),
    9: ("OffsetFetch", 8, True, "[ group [ topic < index > ] ] i8=1"),
    10: ("FindCoordinator", 4, True, "i8=0 < group >"),
    11: ("JoinGroup", 3, False, "name i32=6000 i32=1 ' 'consumer [ name bytes ]"),
    12: ("Heartbeat", 3, False, "group i32=1 name name"),
    13: ("LeaveGroup", 3, False, "group [ name name ]"),
    14: ("SyncGroup", 3, False, "group i32=1 name null [ name bytes ]"),
    15: ("DescribeGroups", 3, False, "< group > i8=1"),
    16: ("ListGroups", 5, True, "< name > < name >"),
    17: ("SaslHandshake", 1, False, "'PLAIN"),
    18: ("ApiVersions", 3, True, "name name"),
    19: ("CreateTopics", 5, True, "[ name i32=-1 i16=-1 [ index < i32=0 > ] [ name name ] ] i32=0 i8=1"),
    20: ("DeleteTopics", 4, True, "< name > i32=0"),
    21: ("DeleteRecords", 1, False, "[ topic [ index i64=0 ] ] i32=0"),
    22: ("InitProducerId", 1, False, "name i32=60000"),
    23: ("OffsetForLeaderEpoch", 2, False, "[ topic [ index i32=-1 i32=0 ] ]"),
    24: ("AddPartitionsToTxn", 1, False, "txn producer [ topic < index > ]"),
    25: ("AddOffsetsToTxn", 1, False, "txn producer group"),
    26: ("EndTxn", 1, False, "name producer i8=0"),
    27: ("WriteTxnMarkers", 1, True, "i8=2 i64=1 i16=0 i8=0 [ topic < index > ] i32=0 i8=0"),
    28: ("TxnOffsetCommit", 1, False, "txn group producer [ topic [ index i64=0 ' ] ]"),
    29: ("DescribeAcls", 2, True, "i8=1 name i8=2 name name i8=1 i8=1"),
    30: ("CreateAcls", 2, True, "[ i8=5 'acl i8=3 'User:a name i8=3 i8=3 ]"),
    31: ("DeleteAcls", 2, True, "[ i8=5 null i8=1 null name i8=1 i8=1 ]"),
    32: ("DescribeConfigs", 4, True, "[ i8=2 topic < name > ] i8=1 i8=1"),
    33: ("AlterConfigs", 2, True, "[ i8=2 topic [ name name ] ] i8=1"),
    34: ("AlterReplicaLogDirs", 1, False, "[ name [ topic < index > ] ]"),
    35: ("DescribeLogDirs", 1, False, "[ topic < index > ]"),
    36: ("SaslAuthenticate", 1, False, "bytes"),
    37: ("CreatePartitions", 2, True, "[ topic i32=2 [ < index > ] ] i32=0 i8=1"),
    38: ("CreateDelegationToken", 2, True, "[ 'User name ] i64=-1"),
    39: ("RenewDelegationToken", 2, True, "bytes i64=-1"),
    40: ("ExpireDelegationToken", 2, True, "bytes i64=-1"),
    41: ("DescribeDelegationToken", 2, True, "[ 'User name ]"),
    42: ("DeleteGroups", 1, False, "< name >"),
    43: ("ElectLeaders", 1, False, "i8=0 [ topic < index > ] i32=0"),
    44: ("IncrementalAlterConfigs", 1, True, "[ i8=2 topic [ name i8=1 null ] ] i8=1"),
    45: ("AlterPartitionReassignments", 0, True, "i32=0 [ topic [ index < index > ] ]"),
    46: ("ListPartitionReassignments", 0, True, "i32=0 [ topic < index > ]"),
    47: ("OffsetDelete", 0, False, "group [ topic [ index ] ]"),
    48: ("DescribeClientQuotas", 1, True, "[ 'user i8=0 name ] i8=0"),
    49: ("AlterClientQuotas", 1, True, "[ [ 'user name ] [ name f64=0 i8=1 ] ] i8=0"),
    50: ("DescribeUserScramCredentials", 0, True, "[ name ]"),
    51: ("AlterUserScramCredentials", 0, True, "[ name i8=1 ] [ name i8=1 i32=1 bytes bytes ]"),
    56: ("AlterPartition", 0, True, "i32=0 i64=0 [ topic [ index i32=0 <1000 index > i32=0 ] ]"),
    57: ("UpdateFeatures", 0, True, "i32=0 [ name i16=1 i8=0 ]"),
    60: ("DescribeCluster", 0, True, "i8=1"),
    61: ("DescribeProducers", 0, True, "[ topic < index > ]"),
    65: ("DescribeTransactions", 0, True, "< txn >"),
    66: ("ListTransactions", 2, True, "< name > < i64=1 > i64=-1 name"),
    67: ("AllocateProducerIds", 0, True, "i32=0 i64=0"),
    68: ("ConsumerGroupHeartbeat", 1, True, "name name i32=0 name name i32=1000 < topic > null null i8=1"),
    69: ("ConsumerGroupDescribe", 1, True, "< group > i8=1"),
    74: ("ListConfigResources", 1, True, "< i8=2 >"),
    75: ("DescribeTopicPartitions", 0, True, "[ topic ] i32=2000 i8=-1"),
    76: ("ShareGroupHeartbeat", 1, True, "txn name i32=0 name < topic >"),
    77: ("ShareGroupDescribe", 1, True, "< group > i8=1"),
    78: ("ShareFetch", 2, True, "txn 'AQEBAQEBAQEBAQEBAQEBAQ i32=0 i32=0 i32=0 i32=1000 i32=1 i32=1 i8=0 i8=0 "
                                "[ uuid [ index i8=1 ] ] [ uuid < index > ]"),
    79: ("ShareAcknowledge", 2, True, "txn 'AQEBAQEBAQEBAQEBAQEBAQ i32=1 i8=0 [ uuid [ index [ i64=0 i64=0 < i8=1 > ] ] ]"),
    83: ("InitializeShareGroupState", 0, True, "txn [ uuid [ index i32=0 i64=0 ] ]"),
    84: ("ReadShareGroupState", 0, True, "txn [ uuid [ index i32=0 ] ]"),
    85: ("WriteShareGroupState", 1, True, "txn [ uuid [ index i32=0 i32=0 i64=0 i32=0 [ i64=0 i64=0 i8=2 i16=1 ] ] ]"),
    86: ("DeleteShareGroupState", 0, True, "txn [ uuid [ index ] ]"),
    87: ("ReadShareGroupStateSummary", 1, True, "txn [ uuid [ index i32=0 ] ]"),
    90: ("DescribeShareGroupOffsets", 1, True, "[ txn [ topic < index > ] ]"),
    91: ("AlterShareGroupOffsets", 0, True, "topic [ topic [ index i64=0 ] ]"),
    92: ("DeleteShareGroupOffsets", 0, True, "topic [ topic ]"),
}


@dataclass(eq=False)
class Field:
    """A word of a layout; a list has the fields of its elements."""

    word: str
    fields: list[Field]
    count_max: int = ELEMENTS_MAX


@dataclass
class Filling:
    """Which list of a request is long, and which names. Every other list has one element."""

    long_list: Field | None
    long_names: list[Field]
    count_max: int = ELEMENTS_MAX


def parse(words: Iterator[str]) -> list[Field]:
    fields = []
    for word in words:
        if word in ("]", ">"):
            break
        is_list = word[0] in "[<"
        fields.append(Field(word[0], parse(words), int(word[1:] or ELEMENTS_MAX)) if is_list else Field(word, []))
    return fields


def walk(fields: list[Field]) -> Iterator[Field]:
    for field in fields:
        yield field
        yield from walk(field.fields)


def names(fields: list[Field]) -> list[Field]:
    return [field for field in walk(fields) if field.word in NAMES]


def fillings(fields: list[Field], above: tuple[Field, ...] = ()) -> Iterator[Filling]:
    """Each list at its longest with short names, with the longest names in it, and below each longest name."""
    for place, field in enumerate(fields):
        if not field.fields:
            continue
        # A list before this one may name what it is about, as the entity of a quota does.
        before = (*above, *names(fields[:place]))
        yield Filling(field, [])
        if names(field.fields):
            yield Filling(field, names(field.fields))
        for name in before:
            yield Filling(field, [name], ELEMENTS_BELOW_LONG_NAME)
            yield Filling(field, [name])
        yield from fillings(field.fields, before)


@dataclass
class Encoder:
    """Encodes one filling. In its long list every other element is the same, and the rest differ."""

    is_flexible: bool
    producer: tuple[int, int]
    filling: Filling

    def request(self, fields: list[Field]) -> bytes:
        return self.struct(fields, 0)

    def struct(self, fields: list[Field], number: int) -> bytes:
        return b"".join(self.field(field, number) for field in fields) + b"\0" * self.is_flexible

    def length(self, length: int, form: str) -> bytes:
        return unsigned_varint(length + 1) if self.is_flexible else struct.pack(form, length)

    def string(self, text: str) -> bytes:
        return self.length(len(text), ">h") + text.encode()

    def field(self, field: Field, number: int) -> bytes:
        word = field.word
        if field.fields:
            return self.elements(field, number)
        if word in NAMES:
            name = f"{number:05x}" if number else word
            return self.string(name.ljust(NAME_BYTES_MAX, "x") if field in self.filling.long_names else name)
        if word == "index":
            return struct.pack(">i", number)
        if word.startswith("'"):
            return self.string(word[1:])
        kind, _, value = word.partition("=")
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], int(value))
        return {"null": self.length(-1, ">h"), "bytes": self.length(0, ">i"), "batch": self.length(len(BATCH), ">i") + BATCH,
                "uuid": b"\1" * 16, "producer": struct.pack(">qh", *self.producer)}[word]

    def element(self, field: Field, number: int) -> bytes:
        return self.struct(field.fields, number) if field.word == "[" else self.field(field.fields[0], number)

    def elements(self, field: Field, number: int) -> bytes:
        if field is not self.filling.long_list:
            return self.length(1, ">i") + self.element(field, number)
        same, model = self.element(field, 0), self.element(field, MODEL)
        lists = 1 + sum(bool(inner.fields) for inner in walk(field.fields))
        # The rest of the request has up to a long name and a few elements.
        room = REQUEST_BYTES_MAX - NAME_BYTES_MAX - 1000
        count_max = min(self.filling.count_max, field.count_max)
        pairs = min(count_max - 10, (ELEMENTS_MAX - 10) // lists, room // max(len(same), len(model))) // 2
        # Many times faster than encoding each element.
        template = model.replace(b"%", b"%%").replace(b"%05x" % MODEL, b"%(name)05x")
        template = template.replace(struct.pack(">i", MODEL), b"%(index)b")
        different = (template % {b"name": other, b"index": other.to_bytes(4, "big")} for other in range(1, pairs + 1))
        return self.length(2 * pairs, ">i") + same + same.join(different)


# A number whose bytes occur nowhere else in an element.
MODEL = 0xFEDCB
