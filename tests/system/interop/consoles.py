"""Our console tools where no transcript reaches: on a terminal, under signals, in a group, on failures, and how fast they start.

    consoles.py BOOTSTRAP --list     the names of the checks; those of groups only if the broker has groups
    consoles.py BOOTSTRAP NAME       one check
"""

import contextlib
import os
import pty
import select
import signal
import struct
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator
from pathlib import Path

from system.harness import wire
from system.harness.broker import program

HERE = Path(__file__).resolve().parent
DEADLINE_S = 60
JOIN_GROUP, DELETE_RECORDS = 11, 21
FIRST_RECORD = ("--partition", "0", "--offset", "0", "--max-messages", "1")
# What the issue asks for; a busy machine may take longer, so the best of several counts.
START_S_MAX = 0.05


class Terminal:
    """A tool on a pseudo-terminal."""

    def __init__(self, *words):
        self.pid, self.descriptor = pty.fork()
        if self.pid == 0:
            os.execv(program("thalweg"), ["thalweg", *words])
        self.seen = ""

    def await_text(self, text, count=1):
        deadline = time.monotonic() + DEADLINE_S
        while self.seen.count(text) < count:
            if not select.select([self.descriptor], [], [], max(0, deadline - time.monotonic()))[0]:
                raise SystemExit(f"no {text!r} within {DEADLINE_S} s; the terminal shows {self.seen!r}")
            try:
                piece = os.read(self.descriptor, 4096)
            except OSError:
                piece = b""
            if not piece:
                raise SystemExit(f"the tool ended without {text!r}; the terminal showed {self.seen!r}")
            self.seen += piece.decode()

    def type(self, text):
        os.write(self.descriptor, text.encode())

    def end(self):
        """The exit code as a shell would show it."""
        return os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])


def thalweg(*words, stdin=subprocess.DEVNULL, **more):
    return subprocess.Popen([program("thalweg"), *words], stdin=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                            text=True, **more)


def expect(what, got, wanted):
    if got != wanted:
        raise SystemExit(f"{what}: {got!r}, expected {wanted!r}")


def topic(bootstrap, partitions=1, *configs):
    name = f"consoles-{uuid.uuid4().hex[:12]}"
    subprocess.run([sys.executable, HERE / "topic.py", "create", bootstrap, name, str(partitions), *configs], check=True)
    return name


def read_all(bootstrap, name, count):
    done = subprocess.run([program("thalweg"), "console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--partition",
                           "0", "--offset", "earliest", "--max-messages", str(count), "--timeout-ms", "20000"],
                          capture_output=True, text=True, check=True, timeout=DEADLINE_S)
    return done.stdout


def prompt(bootstrap):
    """A terminal gets a prompt before each line, and Ctrl-D ends well."""
    name = topic(bootstrap)
    producer = Terminal("console-producer", "--bootstrap-server", bootstrap, "--topic", name)
    producer.await_text(">")
    producer.type("one\n")
    producer.await_text(">", 2)
    producer.type("two\n")
    producer.await_text(">", 3)
    producer.type("\x04")
    expect("the exit code after Ctrl-D", producer.end(), 0)
    expect("what was written", read_all(bootstrap, name, 2), "one\ntwo\n")
    return name


def producer_interrupted(bootstrap):
    """Ctrl-C on the producer sends what was read: with a linger of a minute it would still wait otherwise."""
    name = topic(bootstrap)
    producer = Terminal("console-producer", "--bootstrap-server", bootstrap, "--topic", name, "--timeout", "60000")
    producer.await_text(">")
    producer.type("not lost\n")
    producer.await_text(">", 2)
    producer.type("\x03")
    expect("the exit code after Ctrl-C", producer.end(), 130)
    expect("what was written", read_all(bootstrap, name, 1), "not lost\n")
    return name


def no_prompt_in_a_pipe(bootstrap):
    name = topic(bootstrap)
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    out, err = producer.communicate("a\nb", timeout=DEADLINE_S)
    expect("stdout of the producer", (out, err, producer.returncode), ("", "", 0))
    return name


def consumer_interrupted(bootstrap):
    """Ctrl-C on the consumer: what was written stands, the count is told, and the exit code is the signal's."""
    name = topic(bootstrap)
    consumer = Terminal("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--partition", "0", "--offset",
                        "earliest", "--enable-systest-events")
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    producer.communicate("a\nb\n", timeout=DEADLINE_S)
    consumer.await_text("b")
    consumer.type("\x03")
    consumer.await_text("Processed a total of 2 messages")
    consumer.await_text("shutdown_complete")
    expect("the exit code after Ctrl-C", consumer.end(), 130)
    return name


def consumer_terminated(bootstrap):
    """SIGTERM ends it as well, with the code that a shell shows."""
    name = topic(bootstrap)
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    producer.communicate("x", timeout=DEADLINE_S)
    consumer = thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--partition", "0", "--offset", "0")
    expect("the first line", consumer.stdout.readline(), "x\n")
    consumer.send_signal(signal.SIGTERM)
    _, err = consumer.communicate(timeout=DEADLINE_S)
    expect("the exit code after SIGTERM", consumer.returncode, 143)
    expect("the last words", err.strip().split("\n")[-1], "Processed a total of 1 messages")
    return name


def closed_pipe(bootstrap):
    """Nobody reads any more: the consumer says so and ends with 0, as Kafka's does."""
    name = topic(bootstrap)
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    producer.communicate("x\n" * 50000, timeout=DEADLINE_S)
    consumer = thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--partition", "0", "--offset", "0")
    expect("the first line", consumer.stdout.readline(), "x\n")
    consumer.stdout.close()
    err = consumer.stderr.read()
    expect("the exit code", consumer.wait(DEADLINE_S), 0)
    if "Unable to write to standard out, closing consumer." not in err:
        raise SystemExit(f"stderr is {err!r}")
    return name


def member(bootstrap, name, group):
    return thalweg("verifiable-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--group-id", group, "--session-timeout",
                   "6000", "--verbose")


def group(bootstrap):
    """Two consumers share two partitions; what one leaves behind the other goes on with, and no record is missed."""
    name, members = topic(bootstrap, 2), []
    try:
        members = [member(bootstrap, name, f"group-{name}") for _ in range(2)]
        for one in members:
            while '"partitions_assigned"' not in (line := one.stdout.readline()) or line.count('"partition":') != 1:
                if not line:
                    raise SystemExit(f"a member ended: {one.stderr.read()}")
        writer = thalweg("verifiable-producer", "--bootstrap-server", bootstrap, "--topic", name, "--max-messages", "200",
                         "--repeating-keys", "20")
        writer.communicate(timeout=DEADLINE_S)
        members[0].send_signal(signal.SIGTERM)
        first = members[0].communicate(timeout=DEADLINE_S)[0]
        seen = values(first.split("\n"))
        while len(seen) < 200:
            line = members[1].stdout.readline()
            if not line:
                raise SystemExit(f"the second member ended with {len(seen)} of 200 records seen")
            seen |= values([line])
        expect("the records", seen, {str(n) for n in range(200)})
    finally:
        for one in members:
            one.kill()
            one.wait()
    return name


def values(lines):
    marks = (line.partition('"value":"')[2].partition('"')[0] for line in lines if '"record_data"' in line)
    return set(marks)


def committed(bootstrap):
    """A named group goes on where it was, and only what was written out counts."""
    name = topic(bootstrap)
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    producer.communicate("1\n2\n3\n4\n5\n", timeout=DEADLINE_S)
    for wanted in ("1\n2\n", "3\n4\n5\n"):
        consumer = thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--group", f"group-{name}",
                           "--from-beginning", "--max-messages", str(wanted.count("\n")), "--timeout-ms", "30000")
        out, _ = consumer.communicate(timeout=DEADLINE_S)
        expect("what was read", out, wanted)
    return name


def nothing_read(bootstrap):
    """A group that began at the end and read nothing goes on from there: what came while nobody listened is not missed."""
    name = topic(bootstrap)
    words = ("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--group", f"group-{name}")
    write(bootstrap, name, "before\n")
    consumer = thalweg(*words, "--consumer-property", "auto.commit.interval.ms=100")
    try:
        deadline = time.monotonic() + DEADLINE_S
        while (offset := current_offset(bootstrap, f"group-{name}", name)) != "1":
            if time.monotonic() > deadline:
                raise SystemExit(f"the group's offset is {offset!r} after {DEADLINE_S} s, expected that of the end")
            time.sleep(0.2)
        consumer.send_signal(signal.SIGINT)
        expect("what was read", consumer.communicate(timeout=DEADLINE_S)[0], "")
    finally:
        consumer.kill()
        consumer.wait()
    write(bootstrap, name, "while nobody listened\n")
    out, _ = thalweg(*words, "--max-messages", "1", "--timeout-ms", "30000").communicate(timeout=DEADLINE_S)
    expect("what was read after it", out, "while nobody listened\n")
    return name


def before_its_topic(bootstrap):
    """A consumer that is there before its topic has it created, and misses nothing that is written then."""
    name = f"consoles-{uuid.uuid4().hex[:12]}"
    consumer = thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--group", f"group-{name}",
                       "--consumer-property", "auto.commit.interval.ms=100", "--max-messages", "1", "--timeout-ms", "60000")
    try:
        deadline = time.monotonic() + DEADLINE_S
        while current_offset(bootstrap, f"group-{name}", name) != "0":
            if time.monotonic() > deadline:
                raise SystemExit(f"the consumer has no topic after {DEADLINE_S} s")
            time.sleep(0.2)
        write(bootstrap, name, "the first\n")
        expect("what was read", consumer.communicate(timeout=DEADLINE_S)[0], "the first\n")
    finally:
        consumer.kill()
        consumer.wait()
    return name


def write(bootstrap, name, lines):
    producer = thalweg("console-producer", "--bootstrap-server", bootstrap, "--topic", name, stdin=subprocess.PIPE)
    producer.communicate(lines, timeout=DEADLINE_S)


def current_offset(bootstrap, group, name):
    """What `--describe` shows of the group in partition 0."""
    out, _ = thalweg("consumer-groups", "--bootstrap-server", bootstrap, "--describe", "--group", group).communicate(
        timeout=DEADLINE_S)
    rows = (line.split() for line in out.split("\n"))
    return next((row[3] for row in rows if row[:3] == [group, name, "0"]), None)


def run(bootstrap: str, name: str, tool: str, *words: str, feed: str = "") -> tuple[int, str]:
    """The exit code and the output of a tool on the topic."""
    process = thalweg(tool, "--bootstrap-server", bootstrap, "--topic", name, *words, stdin=subprocess.PIPE)
    out, _ = process.communicate(feed, timeout=DEADLINE_S)
    return process.returncode, out


def end_offset(bootstrap: str, name: str) -> int:
    return int(run(bootstrap, name, "get-offsets")[1].rpartition(":")[2])


def await_offset(bootstrap: str, name: str, wanted: int) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while (offset := current_offset(bootstrap, name, name)) != str(wanted):
        if time.monotonic() > deadline:
            raise SystemExit(f"the group's offset is {offset!r} after {DEADLINE_S} s, expected {wanted}")
        time.sleep(0.2)


@contextlib.contextmanager
def reader(bootstrap: str, name: str) -> Iterator[subprocess.Popen]:
    """A console consumer in the group with the topic's name."""
    with thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, "--group", name, "--consumer-property",
                 "auto.commit.interval.ms=100") as consumer:
        try:
            yield consumer
        finally:
            consumer.send_signal(signal.SIGCONT)
            consumer.terminate()
            consumer.communicate(timeout=DEADLINE_S)


def commit(bootstrap: str, name: str, offset: int) -> None:
    """For the group with the topic's name."""
    words = ("--group", name, "--reset-offsets", "--to-offset", str(offset), "--execute")
    expect("the exit code of the reset", run(bootstrap, name, "consumer-groups", *words)[0], 0)


def delete_records(bootstrap: str, name: str, offset: int) -> None:
    with wire.Connection(bootstrap) as connection, wire.Connection(wire.leaders(connection, name)[0]) as leader:
        partitions = wire.array([wire.string(name) + wire.array([struct.pack(">iq", 0, offset)])])
        answer = leader.ask(DELETE_RECORDS, 0, partitions + struct.pack(">i", 30_000))
    expect("the error code of the deletion", answer.data[-2:], bytes(2))


def append(bootstrap: str, name: str, batch: bytes) -> None:
    with wire.Connection(bootstrap) as connection, wire.Connection(wire.leaders(connection, name)[0]) as leader:
        expect("the error code of the append", wire.produce(leader, name, batch)[0], 0)


def reset_at_start(bootstrap: str) -> str:
    """A group whose offset was deleted starts at the end and commits it, or its next run would start at the end again."""
    name = topic(bootstrap)
    write(bootstrap, name, "x\n" * 5)
    commit(bootstrap, name, 1)
    delete_records(bootstrap, name, 4)
    with reader(bootstrap, name):
        await_offset(bootstrap, name, 5)
    return name


def reset_while_running(bootstrap: str) -> str:
    """The same if retention overtakes a consumer that runs."""
    name = topic(bootstrap)
    with reader(bootstrap, name) as consumer:
        await_offset(bootstrap, name, 0)
        consumer.send_signal(signal.SIGSTOP)
        # A fetch that is waiting takes the first record along.
        write(bootstrap, name, "x\n")
        write(bootstrap, name, "x\n" * 4)
        delete_records(bootstrap, name, 4)
        consumer.send_signal(signal.SIGCONT)
        await_offset(bootstrap, name, 5)
    return name


def behind_a_marker(bootstrap: str) -> str:
    """The offset of a transaction's marker would be out of range as soon as retention has deleted the transaction."""
    name = topic(bootstrap)
    commit(bootstrap, name, 0)
    run(bootstrap, name, "producer-perf-test", *perf_options(2, 1), "--transactional-id", name)
    with reader(bootstrap, name):
        await_offset(bootstrap, name, 3)
    return name


def unprinted_records(bootstrap: str) -> str:
    """A record that cannot be formatted, or that is beyond the wanted number, is not committed."""
    name = topic(bootstrap)
    write(bootstrap, name, "four\nthree\nx\nx\n")
    integers = ("--value-deserializer", "org.apache.kafka.common.serialization.IntegerDeserializer")
    expect("the exit code", run(bootstrap, name, "console-consumer", "--group", name, "--from-beginning", *integers)[0], 1)
    expect("the offset after the console consumer", current_offset(bootstrap, name, name), "1")
    run(bootstrap, name, "verifiable-consumer", "--group-id", name, "--enable-autocommit", "--max-messages", "1")
    expect("the offset after the verifiable consumer", current_offset(bootstrap, name, name), "2")
    return name


def header_in_latin_1(bootstrap: str) -> str:
    name = topic(bootstrap)
    fields = (b"v", 2, b"gr\xf6sse", b"1", b"none", -1)
    body = bytes(3) + wire.varint(-1) + b"".join(wire.varint(one) if isinstance(one, int) else wire.varint(len(one)) + one
                                                 for one in fields)
    append(bootstrap, name, wire.batch([b"v"], timestamp=int(time.time() * 1000), pack=lambda _: wire.varint(len(body)) + body))
    said = run(bootstrap, name, "console-consumer", *FIRST_RECORD, "--property", "print.headers=true")
    expect("the consumer's result", said, (0, "gr\ufffdsse:1,none:null\tv\n"))
    return name


def consumer_fails(bootstrap: str) -> str:
    """Output that a full disk did not take is a failure, and so is an error of the consumer. A timeout is none."""
    name = topic(bootstrap)
    write(bootstrap, name, "x" * 100_000)
    with open("/dev/full", "wb") as full:
        words = ["console-consumer", "--bootstrap-server", bootstrap, "--topic", name, *FIRST_RECORD]
        done = subprocess.run([program("thalweg"), *words], stdout=full, stderr=subprocess.DEVNULL, check=False,
                              timeout=DEADLINE_S)
    expect("the exit code on a full disk", done.returncode, 1)
    beyond = ("--partition", "0", "--offset", "9", "--consumer-property", "auto.offset.reset=none")
    expect("the result at an offset out of range", run(bootstrap, name, "console-consumer", *beyond), (1, ""))
    idle = ("--partition", "0", "--timeout-ms", "200")
    expect("the result of a timeout", run(bootstrap, name, "console-consumer", *idle), (0, ""))
    return name


def unassigned(bootstrap: str) -> str:
    """A timeout is a failure while the group waits for a member that was killed, and assigns nothing."""
    name = topic(bootstrap)
    write(bootstrap, name, "first\n")
    words = ("--group", f"group-{name}", "--from-beginning")
    member = thalweg("console-consumer", "--bootstrap-server", bootstrap, "--topic", name, *words)
    expect("what the first member has read", member.stdout.readline(), "first\n")
    member.kill()
    member.wait()
    expect("the result without an assignment", run(bootstrap, name, "console-consumer", *words, "--timeout-ms", "200"), (1, ""))
    return name


def perf_options(records: int, size: int) -> tuple[str, ...]:
    return "--num-records", str(records), "--record-size", str(size), "--throughput", "-1"


def small_batches(bootstrap: str) -> str:
    """A topic whose limit is below batch.size gets every record of each producing tool, in order."""
    name = topic(bootstrap, 1, "max.message.bytes=2000")
    lines = "".join(f"{number:0100}\n" for number in range(1000))
    expect("the console producer's result", run(bootstrap, name, "console-producer", feed=lines), (0, ""))
    expect("the records are in order", read_all(bootstrap, name, 1000) == lines, True)
    linger = ("--command-property", "linger.ms=500")
    for tool, *words in (("producer-perf-test", *perf_options(1000, 100), *linger),
                         ("verifiable-producer", "--max-messages", "1000")):
        expect(f"the exit code of {tool}", run(bootstrap, name, tool, *words)[0], 0)
    expect("the end offset", end_offset(bootstrap, name), 3000)
    words = [*perf_options(1000, 100), *linger, "--transactional-id", name]
    expect("the exit code with transactions", run(bootstrap, name, "producer-perf-test", *words)[0], 0)
    return name


def refused_records(bootstrap: str) -> str:
    """Each producing tool fails if a record is refused. The records around it are stored, and only those count."""
    name = topic(bootstrap, 1, "max.message.bytes=2000")
    expect("the console producer's result", run(bootstrap, name, "console-producer", feed=f"a\n{'x' * 3000}\nb\n"), (1, ""))
    expect("what was written", read_all(bootstrap, name, 2), "a\nb\n")
    code, out = run(bootstrap, name, "producer-perf-test", *perf_options(3, 3000))
    expect("the performance producer's result", (code, out.partition(",")[0]), (1, "0 records sent"))
    expect("the verifiable producer's exit code", run(bootstrap, "not/valid", "verifiable-producer", "--max-messages", "1")[0], 1)
    return name


def start(_):
    """Every tool answers --help within 50 ms, the best of ten. That is enforced only on an idle machine (THALWEG_STALLS=fail)."""
    for tool in ("topics", "consumer-groups", "configs", "get-offsets", "delete-records", "log-dirs", "broker-api-versions",
                 "console-producer", "console-consumer", "dump-log", "producer-perf-test", "consumer-perf-test", "verifiable-producer",
                 "verifiable-consumer", "transactions", "reassign-partitions", "leader-election", "delegation-tokens", "cluster",
                 "groups", "share-groups", "console-share-consumer"):
        took = []
        for _ in range(10):
            begun = time.monotonic()
            subprocess.run([program("thalweg"), tool, "--help"], capture_output=True, check=False)
            took.append(time.monotonic() - begun)
        print(f"{tool}: {min(took) * 1000:.1f} ms")
        if min(took) > START_S_MAX and os.environ.get("THALWEG_STALLS") == "fail":
            raise SystemExit(f"{tool} takes {min(took) * 1000:.0f} ms to start")


CHECKS = {check.__name__.replace("_", "-"): check
          for check in (start, prompt, no_prompt_in_a_pipe, producer_interrupted, consumer_interrupted, consumer_terminated, closed_pipe,
                        committed, nothing_read, before_its_topic, group, reset_at_start, reset_while_running, behind_a_marker,
                        unprinted_records, header_in_latin_1, consumer_fails, unassigned, small_batches, refused_records)}


GROUP_CHECKS = {"committed", "nothing-read", "before-its-topic", "group", "reset-at-start", "reset-while-running", "behind-a-marker",
                "unprinted-records", "unassigned"}


def has_groups(bootstrap):
    with wire.Connection(bootstrap) as connection:
        answer = connection.ask(wire.API_VERSIONS, 0, b"")
        error, apis = answer.i16(), answer.array(lambda one: (one.i16(), one.i16(), one.i16()))
    return error == 0 and JOIN_GROUP in {api for api, _, _ in apis}


def main():
    bootstrap, name = sys.argv[1:3]
    if name == "--list":
        left_out = set() if has_groups(bootstrap) else GROUP_CHECKS
        print("\n".join(name for name in CHECKS if name not in left_out))
        return
    made = CHECKS[name](bootstrap)
    if made:
        subprocess.run([sys.executable, HERE / "topic.py", "delete", bootstrap, made], check=False)


main()
