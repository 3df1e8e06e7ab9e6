#!/usr/bin/env python3
"""Counts the phrases that CONTRIBUTING.md rules out, and the standard terms in comments.

Usage: scripts/phrases.py [TREE]

Exits with 1 and lists the lines if a phrase occurs, or if a standard term is missing.
"""

import os
import re
import sys
from pathlib import Path

PHRASES = {
    "what is/was/it/they/a": r"what (is|was|are|were|it|they|a|an|the|has|have)",
    "who, whoever": r"who|whoever|whom|he|his",
    "nobody, somebody, everybody": r"(no|some|every|any)body",
    "is told, tells of": r"(is|are|was|were|be|been) told|tells? of",
}
TERMS = ["idempotent", "retry cache", "invalidate", "quorum", "prefetch", "evict", "deadlock", "fencing",
         "backpressure", "write-back", "invariant", "concurrency"]
SCOPES = ["comments", "docs", "code"]
# A string or character literal, or a comment (group 1).
TOKEN = re.compile(r'''r\#".*?"\#|"(?:\\.|[^"\\])*"|'\\?.'|//[/!]?([^\n]*)''', re.S)
# Quoted code, and the name of the Unix user.
LITERAL = re.compile(r'`[^`\n]*`|"nobody"|\bNOBODY\b')


def texts(tree):
    """Yields scope, path and text. Each text keeps the line numbers of its file."""
    for folder, folders, names in os.walk(tree):
        folders[:] = sorted(name for name in folders if name not in (".git", "target", "out", "node_modules", "bundle"))
        for path in (Path(folder, name) for name in sorted(names)):
            if path.suffix == ".md":
                yield "docs", path, path.read_text("utf-8")
            elif path.suffix in (".rs", ".proto"):
                source = path.read_text("utf-8")
                comments, end = [], 0
                for token in TOKEN.finditer(source):
                    if token[1] is not None:
                        comments += ["\n" * source.count("\n", end, token.start()), token[1]]
                        end = token.end()
                yield "comments", path, "".join(comments)
                yield "code", path, TOKEN.sub(lambda token: token[0] if token[1] is None else "", source)


def main():
    tree = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).resolve().parent.parent
    counts = {name: dict.fromkeys(SCOPES, 0) for name in PHRASES}
    words, problems = [], []
    for scope, path, text in texts(tree):
        if scope == "comments":
            words += text.lower().split()
        text = LITERAL.sub("`", text).replace("_", " ").lower()
        for name, pattern in PHRASES.items():
            for match in re.finditer(r"\b(%s)\b" % pattern.replace(" ", r"\s+"), text):
                counts[name][scope] += 1
                line = text.count("\n", 0, match.start()) + 1
                problems.append(f"{path.relative_to(tree)}:{line}: {' '.join(match[0].split())}")

    print("| phrase | in 10,000 comment words | in comments | in docs | in names and messages |")
    print("|---|---|---|---|---|")
    for name, count in counts.items():
        rate = count["comments"] * 10_000 / max(len(words), 1)
        print(f"| {name} | {rate:.1f} | " + " | ".join(str(count[scope]) for scope in SCOPES) + " |")
    comments = " ".join(words)
    print(f"\n{len(words)} comment words; " + ", ".join(f"{term} {comments.count(term)}" for term in TERMS))
    problems += [f"no comment uses the term '{term}'" for term in TERMS if term not in comments]
    if problems:
        sys.exit("\n".join(problems))


main()
