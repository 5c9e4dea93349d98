"""Executes a command as a container's process: in its root directory, as its user, and under Docker's default seccomp profile.

    confine.py SPECIFICATION COMMAND...      SPECIFICATION: a JSON file that container.py writes

The profile is the package's seccomp.json without its rule for io_uring.
"""

import ctypes
import json
import os
import signal
import socket
import sys
from pathlib import Path
from typing import Any

ALLOW, ERRNO = 0x7FFF0000, 0x00050000
OPERATORS = {f"SCMP_CMP_{name}": number for number, name in enumerate(["NE", "LT", "LE", "EQ", "GE", "GT", "MASKED_EQ"], 1)}
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
SECCOMP = ctypes.CDLL("libseccomp.so.2")
SECCOMP.seccomp_init.restype = ctypes.c_void_p


class Comparison(ctypes.Structure):
    """libseccomp's `struct scmp_arg_cmp`."""

    _fields_ = (("index", ctypes.c_uint), ("operator", ctypes.c_int), ("value", ctypes.c_uint64), ("second", ctypes.c_uint64))


def applies(rule: dict[str, Any]) -> bool:
    """Whether the rule is in Docker's default profile for a process on this machine that has no capabilities."""
    includes, excludes = rule.get("includes", {}), rule.get("excludes", {})
    return (
        "io_uring_setup" not in rule["names"]
        and "caps" not in includes
        and ARCHITECTURE in includes.get("arches", [ARCHITECTURE])
        and ARCHITECTURE not in excludes.get("arches", [])
    )


def add_rule(context: ctypes.c_void_p, rule: dict[str, Any]) -> None:
    action = ALLOW if rule["action"] == "SCMP_ACT_ALLOW" else ERRNO | rule["errnoRet"]
    tests = [Comparison(a["index"], OPERATORS[a["op"]], a["value"], a.get("valueTwo", 0)) for a in rule.get("args", [])]
    for name in rule["names"]:
        number = SECCOMP.seccomp_syscall_resolve_name(name.encode())
        # A system call that this machine or this libseccomp does not know stays forbidden.
        if number >= 0 and SECCOMP.seccomp_rule_add_array(context, action, number, len(tests), (Comparison * len(tests))(*tests)):
            sys.exit(f"confine: libseccomp rejects the rule for {name}")


def load_filter(profile: dict[str, Any]) -> None:
    context = ctypes.c_void_p(SECCOMP.seccomp_init(ERRNO | profile["defaultErrnoRet"]))
    for rule in filter(applies, profile["syscalls"]):
        add_rule(context, rule)
    if SECCOMP.seccomp_load(context):
        sys.exit("confine: cannot load the seccomp filter")


def main() -> None:
    specification = json.loads(Path(sys.argv[1]).read_text())
    profile = json.loads(Path(specification["profile"]).read_text())
    socket.sethostname(specification["hostname"])
    # Python ignores these, and a program would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.get_exec_path()  # imports a module, which is out of reach after the chroot
    os.chroot(specification["root"])
    os.chdir(specification["directory"])
    user, group = map(int, specification["user"].split(":"))
    os.setgroups([])
    os.setgid(group)
    os.setuid(user)
    load_filter(profile)
    os.execvpe(sys.argv[2], sys.argv[2:], specification["environment"])


if __name__ == "__main__":
    main()
