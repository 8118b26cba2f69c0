#!/usr/bin/env python3
"""Prints the man page of a program, made from the --help of all its commands. Usage: man.py PROGRAM"""

import re
import subprocess
import sys
from pathlib import Path

NOT_COMMANDS = ("Usage", "Arguments", "Options", "Global options", "Example", "Examples")


def escape(text: str) -> str:
    return "\\&" + text.replace("\\", "\\e").replace("-", "\\-").replace("'", "\\(aq").replace("`", "\\(ga")


def output(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def sections(text: str) -> list[tuple[str, str]]:
    """Splits help into (heading, body) pairs. The description comes first, with an empty heading."""
    parts = ["", *re.split(r"^([A-Z][\w ,]{0,40}):(?:\n|(?<=Usage:) )", text, flags=re.MULTILINE)]
    return list(zip(parts[::2], parts[1::2], strict=True))


def entries(body: str) -> list[tuple[str, str]]:
    """The terms of a list of commands or options, each with its description."""
    found: list[tuple[str, str]] = []
    for line in filter(str.strip, body.splitlines()):
        if re.match(r" {2}\S| {6}--", line) or not found:
            term, _, description = line.strip().partition("  ")
            found.append((term, description.strip()))
        else:
            found[-1] = (found[-1][0], f"{found[-1][1]} {line.strip()}".strip())
    return found


def describe(program: Path, words: list[str]) -> None:
    commands = []
    for heading, body in sections(output(str(program), *words, "--help")):
        if not heading:
            print(f".PP\n{escape(' '.join(body.split()))}")
        elif heading == "Usage" or heading.startswith("Example"):
            print(f".PP\n{heading}:\n.RS 4", *(f"{escape(line.strip())}\n.br" for line in body.strip().splitlines()), ".RE", sep="\n")
        elif heading != "Global options" or not words:
            print(f".PP\n{heading}:\n.RS 4")
            for term, description in entries(body):
                print(f".TP\n.B {escape(term)}\n{escape(description)}")
                if heading not in NOT_COMMANDS and re.fullmatch(r"[a-z][a-z0-9-]*", term) and term != "help":
                    commands.append(term)
            print(".RE")
    if commands and not words:
        print(".SH COMMANDS")
    for command in commands:
        print(f'.SS "{escape(" ".join([program.name, *words, command]))}"')
        describe(program, [*words, command])


def main() -> None:
    program = Path(sys.argv[1]).resolve()
    version = output(str(program), "--version").split()[1]
    summary = output(str(program), "--help").splitlines()[0]
    print(f'.TH {program.name.upper()} 1 "" "Cresset {version}"\n.ad l\n.nh')
    print(f".SH NAME\n{program.name} \\- {escape(summary)}\n.SH DESCRIPTION")
    describe(program, [])
    print(".SH SEE ALSO\n.BR cresset (1),\n.BR cresset\\-pki (1),\n.BR cresset\\-audit (1)")


main()
