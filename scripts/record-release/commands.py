#!/usr/bin/env python3
"""commands.py BINARY: prints each command of a release with its flags.

They are read from the completions for fish, which also list the flags that `--help` hides.
"""

import re
import subprocess
import sys

COMPLETION = re.compile(r'-n "(?P<condition>[^"]*)"(?P<names>(?: -[sl] \S+)*)(?P<rest>.*)', re.DOTALL)
COMMAND = re.compile(r"(?:using_subcommand|and __fish_seen_subcommand_from) ([\w-]+)")
CHOICE = re.compile(r"([\w-]+)\\t'")


def main(binary: str) -> None:
    commands: dict[str, list[str]] = {}
    for entry in subprocess.check_output([binary, "completions", "fish"], text=True).split("\ncomplete -c sekali "):
        if not (completion := COMPLETION.match(entry)):
            continue
        command = " ".join(COMMAND.findall(completion["condition"]))
        flags = commands.setdefault(command, [])
        names = [f"-{name}" if len(name) == 1 else f"--{name}" for name in completion["names"].split()[1::2]]
        if command and {"--help", "--version"} & set(names):
            continue
        takes_value = re.search(r"(^|') -r\b", completion["rest"])
        values = [f"={value}" for value in CHOICE.findall(completion["rest"]) or ["…"]] if takes_value else [""]
        flags += [name + value for name in names for value in values]
    for command, flags in commands.items():
        print(f"{command}:", *flags)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
