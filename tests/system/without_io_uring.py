"""Runs a command under a seccomp filter that refuses io_uring, as container engines do by default.

The filter also applies to everything that the command starts: `tests/run without-io-uring scripts/check` checks the epoll driver.
"""

import argparse
import ctypes
import errno
import os
import signal
import struct
import sys

# io_uring_setup, io_uring_enter and io_uring_register have these numbers on x86-64 and arm64.
IO_URING_CALLS = (425, 426, 427)
# sched_setaffinity, sched_setscheduler and setpriority, by architecture.
SCHEDULING_CALLS = {"x86_64": (203, 144, 141), "aarch64": (122, 119, 140)}
# linux/bpf_common.h, linux/seccomp.h and linux/prctl.h
BPF_LOAD_WORD, BPF_JUMP_IF_EQUAL, BPF_RETURN = 0x20, 0x15, 0x06
SECCOMP_RET_KILL_PROCESS, SECCOMP_RET_ERRNO, SECCOMP_RET_ALLOW = 0x80000000, 0x00050000, 0x7FFF0000
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
ERRORS = ("EPERM", "ENOSYS", "EINVAL", "ENOMEM")


def instruction(code: int, operand: int, skip_unless_equal: int = 0) -> bytes:
    return struct.pack("HBBI", code, 0, skip_unless_equal, operand)


def install_filter(calls: tuple[int, ...], action: int) -> None:
    instructions = [instruction(BPF_LOAD_WORD, 0)]  # the number of the system call
    for call in calls:
        instructions += [instruction(BPF_JUMP_IF_EQUAL, call, skip_unless_equal=1), instruction(BPF_RETURN, action)]
    instructions.append(instruction(BPF_RETURN, SECCOMP_RET_ALLOW))
    code = ctypes.create_string_buffer(b"".join(instructions))
    program = ctypes.create_string_buffer(struct.pack("HP", len(instructions), ctypes.addressof(code)))
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    prctl.argtypes = [ctypes.c_int] + [ctypes.c_ulong] * 4
    if prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program), 0, 0):
        sys.exit(f"without-io-uring: failed to install the seccomp filter: {os.strerror(ctypes.get_errno())}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    refusal = parser.add_mutually_exclusive_group()
    refusal.add_argument("--errno", choices=ERRORS, default="EPERM", help="EPERM as in Docker (default), ENOSYS as in podman")
    refusal.add_argument("--kill", action="store_true", help="end a process with SIGSYS at its first io_uring system call")
    parser.add_argument("--scheduling", action="store_true", help="also refuse to set the affinity, policy or priority")
    parser.add_argument("command", nargs=argparse.REMAINDER, metavar="COMMAND...")
    options = parser.parse_args()
    if not options.command:
        parser.error("specify a command")
    calls = IO_URING_CALLS + (SCHEDULING_CALLS[os.uname().machine] if options.scheduling else ())
    install_filter(calls, SECCOMP_RET_KILL_PROCESS if options.kill else SECCOMP_RET_ERRNO | getattr(errno, options.errno))
    # Python ignores SIGPIPE, and the command would inherit that.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        os.execvp(options.command[0], options.command)
    except OSError as error:
        sys.exit(f"without-io-uring: {options.command[0]}: {error.strerror}")


if __name__ == "__main__":
    main()
