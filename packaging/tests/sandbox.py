"""Runs a command in new network, mount and process namespaces, so that nothing it starts or mounts outlives it.

    sandbox.py [--emulate MACHINE] COMMAND...

With --emulate, programs for that machine run under qemu-user. The emulator is registered only in a new user namespace, which
needs Linux 6.7.
"""

import ctypes
import os
import signal
import subprocess
import sys
from pathlib import Path

CLONE_NEWNS, CLONE_NEWUSER, CLONE_NEWPID, CLONE_NEWNET = 0x20000, 0x10000000, 0x20000000, 0x40000000
PR_SET_PDEATHSIG = 1
LIBC = ctypes.CDLL(None, use_errno=True)


def unshare(flags: int) -> None:
    if LIBC.unshare(flags):
        sys.exit(f"sandbox: cannot create namespaces: {os.strerror(ctypes.get_errno())}")


def enter_user_namespace() -> None:
    """Every user keeps its id. Only a process outside the namespace may write such a map."""
    script = 'read -r _; for map in uid_map gid_map; do echo "0 0 65536" >/proc/$PPID/$map; done'
    with subprocess.Popen(["sh", "-ec", script], stdin=subprocess.PIPE) as mapper:
        unshare(CLONE_NEWUSER)
        mapper.communicate(b"\n")
    if mapper.returncode:
        sys.exit("sandbox: cannot map the users")


def register_emulator(machine: str) -> None:
    Path("/run/binfmt").mkdir()
    subprocess.run(["mount", "-t", "binfmt_misc", "none", "/run/binfmt"], check=True)
    Path("/run/binfmt/register").write_text(Path(f"/usr/lib/binfmt.d/qemu-{machine}.conf").read_text().strip())


def main() -> None:
    command, machine = sys.argv[1:], None
    if command[:1] == ["--emulate"]:
        machine, command = command[1], command[2:]
        enter_user_namespace()
    unshare(CLONE_NEWNS | CLONE_NEWNET | CLONE_NEWPID)
    if child := os.fork():
        sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    LIBC.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    setup = "mount --make-rprivate /; mount -t proc proc /proc; mount -t tmpfs tmpfs /run; ip link set lo up"
    subprocess.run(["sh", "-ec", setup], check=True)
    if machine:
        register_emulator(machine)
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
