"""hot_functions.py BINARY COPY COMMAND...: prints the name and size of each function that COMMAND uses.

COPY is written with a breakpoint at the start of each function of BINARY, and COMMAND must run that copy.
Each breakpoint is removed from a process when it is hit. Only x86-64 is supported.
"""

import ctypes
import os
import re
import signal
import subprocess
import sys
from pathlib import Path

INT3 = 0xCC
PEEKTEXT, POKETEXT, CONT, GETREGS, SETREGS, SEIZE = 1, 4, 7, 12, 13, 0x4206
# PTRACE_O_TRACEFORK, TRACEVFORK, TRACECLONE and EXITKILL.
OPTIONS = 0x10000E
WAIT_FOR_THREADS = 0x40000000
# The length of user_regs_struct, and the index of the instruction pointer.
REGISTERS, RIP = 27, 16

ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes = [ctypes.c_long] * 4
ptrace.restype = ctypes.c_long


def functions(binary: str) -> dict[int, set[str]]:
    """The lines to print, by address. The linker gives identical functions one address."""
    result: dict[int, set[str]] = {}
    table = subprocess.check_output(["nm", "--print-size", binary], text=True)
    for address, size, symbol in re.findall(r"^(\w+) 0*(\w+) [tTWi] (\S+)$", table, re.MULTILINE):
        name = re.sub(r"17h[0-9a-f]+E(\..*)?$|\.[0-9]+$", "", symbol)
        result.setdefault(int(address, 16), set()).add(f"{name} {size}")
    return result


def text_shift(binary: str) -> int:
    """The address of the code minus its offset in the file."""
    table = subprocess.check_output(["objdump", "--section-headers", "-j", ".text", binary], text=True)
    fields = next(line for line in table.splitlines() if ".text" in line).split()
    return int(fields[3], 16) - int(fields[5], 16)


def remove_breakpoint(thread: int, inode: int, original: dict[int, int]) -> int:
    """Undoes the breakpoint that stopped the thread, and returns its address in the binary."""
    maps = (line.split() for line in Path(f"/proc/{thread}/maps").read_text().splitlines())
    base = next(int(fields[0].split("-")[0], 16) for fields in maps if int(fields[4]) == inode)
    registers = (ctypes.c_ulong * REGISTERS)()
    ptrace(GETREGS, thread, 0, ctypes.addressof(registers))
    registers[RIP] -= 1
    address = registers[RIP]
    word = ptrace(PEEKTEXT, thread, address, 0)
    ptrace(POKETEXT, thread, address, word & ~0xFF | original[address - base])
    ptrace(SETREGS, thread, 0, ctypes.addressof(registers))
    return address - base


def trace(command: list[str], inode: int, original: dict[int, int]) -> set[int]:
    """Runs the command, and returns the breakpoints that it and its descendants hit."""
    child = os.fork()
    if child == 0:
        os.kill(os.getpid(), signal.SIGSTOP)
        os.dup2(2, 1)
        os.execvp(command[0], command)
    os.waitpid(child, os.WUNTRACED)
    if ptrace(SEIZE, child, 0, OPTIONS) != 0:
        os.kill(child, signal.SIGKILL)
        sys.exit("cannot trace the command")
    os.kill(child, signal.SIGCONT)
    hit = set()
    while True:
        thread, status = os.waitpid(-1, WAIT_FOR_THREADS)
        if os.WIFSTOPPED(status):
            is_event = status >> 16 != 0
            pending = 0 if is_event else os.WSTOPSIG(status)
            if pending == signal.SIGTRAP:
                pending = 0
                try:
                    hit.add(remove_breakpoint(thread, inode, original))
                except (OSError, StopIteration, KeyError):
                    continue  # The thread was killed meanwhile.
            ptrace(CONT, thread, 0, pending)
        elif thread == child:
            if status != 0:
                sys.exit("the command failed")
            return hit


def main(binary: str, copy: Path, command: list[str]) -> None:
    """Writes the copy, traces the command and prints the list."""
    lines, shift = functions(binary), text_shift(binary)
    code = bytearray(Path(binary).read_bytes())
    original = {address: code[address - shift] for address in lines}
    for address in lines:
        code[address - shift] = INT3
    copy.write_bytes(code)
    copy.chmod(0o755)
    hit = trace(command, copy.stat().st_ino, original)
    print(*sorted({line for address in hit for line in lines[address]}), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), sys.argv[3:])
