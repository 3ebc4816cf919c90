"""Reads the commands of a runbook: which machine runs them, below which heading, in which step, for which kind of node."""

import re
from dataclasses import dataclass

KINDS = ("kubeadm", "systemd", "k3s")
# Commands that need a whole Kubernetes, as `holdfast recover` does on kubeadm: tests/recovery.py has one.
KUBERNETES = re.compile(r"\b(kubectl|kubeadm|k3s|holdfast kube)\b")


@dataclass(frozen=True)
class Block:
    """Lines that the page says to run."""

    page: str
    line: int
    section: str
    step: int
    kind: str
    machine: str
    script: str

    @property
    def needs_kubernetes(self):
        return bool(KUBERNETES.search(self.script)) or self.kind == "kubeadm" and "holdfast recover" in self.script


def read(page, text, usual=None):
    """All blocks of a page, in order, once for each of their machines. Those below the title have the section "".

    `usual` is the machine for a page that names none."""
    blocks, section, step, paragraph, fence, lines = [], "", 0, "", None, []
    for number, line in enumerate(text.splitlines(), 1):
        if fence is not None:
            if line != "```":
                lines.append(line)
                continue
            if fence == "sh":
                machines = re.search(r"On cp\d(, then on cp\d)*(, as root)?:$", paragraph) or usual and [usual]
                if not machines:
                    raise SystemExit(f"{page}:{number}: no `On cp1:` before the block says where it runs")
                kind = next((kind for kind in KINDS if re.match(rf"{kind}[.,:]", paragraph)), "")
                blocks += [Block(page, number, section, step, kind, machine, "\n".join(lines))
                           for machine in re.findall(r"cp\d", machines[0])]
            fence, lines = None, []
        elif line.startswith("```"):
            fence = line[3:]
        elif line.startswith("#"):
            # A step goes on below the headings of its variants.
            section, paragraph = "" if line.startswith("# ") else line.lstrip("# "), ""
            step = 0 if line.startswith("## ") else step
        elif line:
            paragraph = line
            if found := re.match(r"\*\*(\d+)\.", line):
                step = int(found[1])
    return blocks
