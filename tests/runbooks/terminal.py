#!/usr/bin/env python3
"""Runs a command on a terminal, and answers as an operator: yes to a plan, and $LOST if it asks for the lost members."""

import os
import pty
import sys

ANSWERS = {b"[y/N] ": "y", b"type their names: ": os.environ.get("LOST", "")}

child, terminal = pty.fork()
if not child:
    os.execvp(sys.argv[1], sys.argv[1:])
said = b""
while True:
    try:
        more = os.read(terminal, 4096)
    except OSError:  # it has closed the terminal
        break
    if not more:
        break
    said += more
    sys.stdout.buffer.write(more.replace(b"\r", b""))
    sys.stdout.buffer.flush()
    for question, answer in ANSWERS.items():
        if said.endswith(question):
            os.write(terminal, f"{answer}\n".encode())
sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
