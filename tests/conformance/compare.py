#!/usr/bin/env python3
"""Compares two recordings of replay.py, and prints the rows that differ in exit code or stdout.

Usage: compare.py [-v] RECORDING RECORDING

-v also prints the differences. A row that one recording lacks counts as different.
"""

import difflib
import json
import re
import sys

PORT_NAMES = "HTTP|CLIENT_RPC|REPLICATION|RATIS|RATIS_ADMIN|RATIS_SERVER|STANDALONE"
DISK_FIGURES = "(?:Filesystem|Ozone) (?:Capacity|Used|Available)|Container Pre-allocated|Remaining Allocatable|Reserved"
# Values that vary between two runs on the same software.
PATTERNS = [
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d(:\d\d(\.\d+)?Z?)?", "TIME"),
    (r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    (r"(?<=/empty)\d{13}\b", "MILLISECONDS"),
    (r"(?<=Next token: )\d+", "TOKEN"),
    (r"\blocalhost\b", "127.0.0.1"),
    (r"(?m)^[\w.-]+:\d+(?=:LEADER:)", "HOST:PORT"),
    (r'"[\w.-]+" ?: \{(\s*"address" ?: )"[\w.-]+:\d+"', r'"HOST": {\1"HOST:PORT"'),
    (rf'("name" : "(?:{PORT_NAMES})",\s*"value" : )\d+', r'\1"PORT"'),
    (rf"(?<=[:,])({PORT_NAMES})=\d+", r"\1=PORT"),
    (rf"(?m)^((?:{DISK_FIGURES}) *: )\d+ B \(\d+(?:\.\d\d)? [KMGTP]?B\)", r"\1SIZE"),
    (r"(?m)^((?:Filesystem|Ozone) (?:Used|Available) % *: )\d+\.\d\d%", r"\1PERCENT"),
    (r"(?<=; ReplicaIndex: 0; SequenceId: )\d+", "NUMBER"),
    (r"(?m)(?<=^Git Base Revision: )([0-9a-f]{40}|unknown)$", "REVISION"),
    (r"(?m)^(Average Time spent in [a-z ]+|Total Execution time): \d\d:\d\d:\d\d,\d{3}$", r"\1: DURATION"),
    (r'"(usedBytes|numberOfKeys)" : \d+(?=,\s*(?:"numberOfKeys" : \d+,\s*)?"lastUsed")', r'"\1" : "NUMBER"'),
]
VARYING_FIELDS = {"containerID", "localID", "generation", "creationTime", "reportTimeStamp", "deleteTransactionId"}
# Apache Ozone stores no modes: it prints 666 and 777.
MODES = [
    (r"(?m)^([-d])[-rwx]{9} ", r"\1MODE "),
    (r"(?m) [0-7]{3} [-rwx]{9}$", " MODE"),
    (r"(?m)^(user|group|other)::[-rwx]{3}$", r"\1::MODE"),
]


def fields(pairs):
    return {name: "NUMBER" if name in VARYING_FIELDS and isinstance(value, int) else value for name, value in pairs}


def json_values(text):
    """Returns the JSON values that `text` consists of, or None."""
    decoder, values = json.JSONDecoder(object_pairs_hook=fields), []
    while text := text.lstrip():
        try:
            value, end = decoder.raw_decode(text)
        except ValueError:
            return None
        values.append(value)
        text = text[end:]
    return values


def normalise(row):
    text = row["stdout"]
    for pattern, replacement in PATTERNS + MODES:
        text = re.sub(pattern, replacement, text)
    if text.startswith(("[", "{")) and (values := json_values(text)):
        text = "\n".join(json.dumps(value, indent=1, sort_keys=True, ensure_ascii=False) for value in values)
    return [f"exit {row['exit']}"] + text.split("\n")


def read(path):
    with open(path, encoding="utf-8") as lines:
        return {row["row"]: normalise(row) for row in map(json.loads, lines)}


def main():
    paths = [word for word in sys.argv[1:] if word != "-v"]
    if len(paths) != 2:
        sys.exit(__doc__)
    one, other = map(read, paths)
    rows = one | other
    different = [row for row in rows if one.get(row) != other.get(row)]
    for row in different:
        print(row)
        if "-v" in sys.argv:
            lines = difflib.unified_diff(one.get(row, []), other.get(row, []), n=0, lineterm="")
            print("".join(f"    {line}\n" for line in list(lines)[2:] if not line.startswith("@@")), end="")
    print(f"{len(different)} of {len(rows)} rows differ", file=sys.stderr)


if __name__ == "__main__":
    main()
