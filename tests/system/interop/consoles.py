"""Our console tools where no transcript reaches: on a terminal, under signals, in a group, and how fast they start.

    consoles.py BOOTSTRAP --list     the names of the checks; those of groups only if the broker has groups
    consoles.py BOOTSTRAP NAME       one check
"""

import os
import pty
import select
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

from system.harness import wire
from system.harness.broker import program

HERE = Path(__file__).resolve().parent
DEADLINE_S = 60
JOIN_GROUP = 11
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


def topic(bootstrap, partitions=1):
    name = f"consoles-{uuid.uuid4().hex[:12]}"
    subprocess.run([sys.executable, HERE / "topic.py", "create", bootstrap, name, str(partitions)], check=True)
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
                        committed, nothing_read, before_its_topic, group)}


GROUP_CHECKS = {"committed", "nothing-read", "before-its-topic", "group"}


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
