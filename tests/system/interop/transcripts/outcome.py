"""What a tool said, in a form that can be compared and kept in a file.

Kept is stdout to the column, the exit code, and the first line of stderr that is meant for the user: no usage, no log
line, no stack trace. What no two runs share (ids, times, ports, directories) is replaced, at its own width where a
column depends on it.
"""

import re
from dataclasses import dataclass
from pathlib import Path

UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
NOISE = re.compile(r"^(\[<time>\] |\[?\d[\d:, -]+\]? |\tat |Caused by: |WARN |ERROR |SLF4J|EndOfStreamException: |$|\t?\.\.\. \d+ more|(?:javax?|org|joptsimple|kafka)\.[\w.$]+(?:Exception|Error)\b)")
# Columns of kafka-transactions.sh with numbers that no two runs share.
OWN_COLUMNS = {"ProducerId", "TransactionDurationMs", "Duration(min)"}
# One tool prints an exception for users and then once more, with all that Java knows of it.
TRACE = re.compile(r"^[\w.$]+(?:Exception|Error)\b.*\n(?:\tat .*\n|Caused by: .*\n|\t\.\.\. \d+ more\n)+\n?", re.MULTILINE)
THROWN = re.compile(r'^Exception in thread "main" (?:[\w.$]+(?:Exception|Error): )?')


@dataclass(frozen=True)
class Outcome:
    code: int
    out: tuple
    err: str

    def text(self):
        lines = [f"> {line}".rstrip("\n") for line in self.out]
        if self.err:
            lines.append(f"! {self.err}")
        return "\n".join([*lines, f"= {self.code}"])


def normalised(text, places):
    """`places` are (what, name) pairs: addresses and directories of this run."""
    for what, name in places:
        text = text.replace(what, name)
    text = UUID.sub("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx", text)
    text = re.sub(r"(TopicId: |[Tt]opic id |topicId )[\w-]{22}\b", r"\1<topic-id>", text)
    text = re.sub(r"(?<= )[\w+/-]{22}(?= +(?:instance-\w+ +)?/HOST)", "x" * 22, text)
    text = re.sub(r'("(?:topicId|memberId)":")[\w+/-]{22}"', r'\1<id>"', text)
    text = re.sub(r"\b1[6-9]\d{11}\b", "<ms>", text)
    text = re.sub(r"\b20\d\d-\d\d-\d\d[ T]\d\d:\d\d:\d\d([.,:]\d{3})?", "<time>", text)
    text = re.sub(r"\b20\d\d-\d\d-\d\dT\d\d:\d\d\b", "<minute>", text)
    text = re.sub(r"(?<=\(Commit:)(?:[0-9a-f]{16}(?:-dirty)?|unknown)(?=\) \(Thalweg;)", "<commit>", text)
    text = re.sub(r"(Cluster ID: )[\w-]{22}$", r"\1<cluster-id>", text, flags=re.MULTILINE)
    text = re.sub(r"\b(salt|stored_key|server_key)=[\w+/]+=*", r"\1=<base64>", text)
    text = re.sub(r"\[I@[0-9a-f]+", "<array>", text)
    return text


def without_own_columns(text):
    """In a table whose cells end with tabs, # for what no two runs share, in a column as wide as its name."""
    rows = [line.split("\t") for line in text.split("\n")]
    for column, name in enumerate(rows[0]):
        cells = [row[column] for row in rows if len(row) == len(rows[0])]
        # A column of another width than its widest cell stays, and is seen to differ.
        if name.strip() in OWN_COLUMNS and {len(cell) for cell in cells} == {max(len(cell.strip()) for cell in cells)}:
            for row in rows[1:]:
                if len(row) == len(rows[0]):
                    row[column] = re.sub(r"^\d+ *$", "#", row[column]).strip().ljust(len(name.strip()))
            rows[0][column] = name.strip()
    return "\n".join("\t".join(row) for row in rows)


def without_figures(text):
    """A number with a fraction keeps its decimals as signs, a whole one is left out where it is a time that was measured."""
    text = re.sub(r"-?\b\d+\.(\d+)\b", lambda found: "#." + "#" * len(found[1]), text)
    text = re.sub(r"\b(?:NaN|Infinity)\b", "#.####", text)
    text = re.sub(r"\b\d+( ms \d)", r"#\1", text)
    text = re.sub(r'("avg_throughput":)[^},]+', r"\1#", text)
    text = re.sub(r"^20\d\d, 20\d\d,", "<time>, <time>,", text, flags=re.MULTILINE)
    return re.sub(r"-?\d+, -?\d+(, #\.#+, #\.#+)$", r"#, #\1", text, flags=re.MULTILINE)


def behind_usage(said):
    """argparse4j says what is wrong behind its usage, in lines of 75 columns that it spreads with spaces."""
    begin = next((at for at, line in enumerate(said) if re.match(r"[\w.-]+:\s+error:\s", line)), None)
    if begin is None:
        return said
    return [re.sub(r"(?<=[\w-])- | (?=\(s\))", lambda cut: cut[0].strip(), " ".join(" ".join(said[begin:]).split()))]


def outcome(code, out, err, places, in_order=True, figures=False):
    if figures:
        out = without_figures(out)
    lines = normalised(without_own_columns(TRACE.sub("", out)), places).split("\n")
    if lines and lines[-1] == "":
        lines.pop()
    if not in_order:
        lines.sort()
    said = [THROWN.sub("", line) for line in normalised(err, places).split("\n") if not NOISE.match(line)]
    # Kafka 4's console consumer advertises the new group protocol.
    said = behind_usage([line for line in said if not line.startswith("The consumer rebalance protocol (KIP-848)")])
    # One warning of Kafka's goes on about plans of its own.
    said = [re.sub(r"(--execute option is missing\.).*", r"\1", line) for line in said]
    # Whether a call or the wait for its broker was the last to run out of time, and how often it was tried, is chance.
    said = [re.sub(r"(Call\(callName=|Timed out waiting for a node assignment\. Call: ).*", "<timed out>", line) for line in said]
    # Another ends each error with advice about Java's logging.
    said = [re.sub(r"\.+ Enable debug logging for additional detail\.$", ".", line) for line in said]
    return Outcome(code, tuple(lines), said[0] if said else "")


def load(path):
    """{(command line, how many times before, variant): Outcome} of a recording."""
    recorded, key, out, err, seen = {}, None, [], "", {}
    if not Path(path).exists():
        return recorded
    for line in Path(path).read_text(encoding="utf-8").split("\n"):
        if line.startswith("$"):
            variant, _, command = line[1:].partition(" ")
            # The reference comes first, and what differs from it behind it.
            if variant == "real/kafka":
                seen[command] = seen.get(command, -1) + 1
            count = seen[command]
            key, out, err = (command, count, variant), [], ""
        elif line.startswith(">"):
            out.append(line[2:])
        elif line.startswith("!"):
            err = line[2:]
        elif line.startswith("="):
            recorded[key] = Outcome(int(line[2:]), tuple(out), err)
    return recorded


def save(path, entries):
    """`entries`: (command line, variant, Outcome) in order."""
    blocks = [f"${variant} {command}\n{one.text()}\n" for command, variant, one in entries]
    Path(path).write_text("\n".join(blocks), encoding="utf-8")
