"""Fails if a relative link in a Markdown file names a file or a heading that does not exist.

It also fails if the book's table of contents lacks a page in docs/. Links to other sites are not
checked, so the script needs no network.
"""

import re
import subprocess
import sys
from collections import Counter
from functools import cache
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parents[1]
SUMMARY = ROOT / "docs/SUMMARY.md"
FENCED = re.compile(r"^ *(`{3,}).*?^ *\1 *$", re.M | re.S)
CODE_SPAN = re.compile(r"`(?:[^`\n]|\n(?!\n))+`")
#: The target of an inline link or image, or of a link reference definition.
TARGET = re.compile(r"(?:\]\(|^ *\[[^\]^]+\]: +)<?([^\s)>]+)", re.M)


def without(pattern, text):
    """Removes the matches of a pattern, and keeps the line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


@cache
def anchors(path):
    """Returns the anchors of a file, by the rules that GitHub and mdBook have in common."""
    text = without(FENCED, path.read_text())
    found, seen = set(re.findall(r'<a (?:id|name)="([^"]+)"', text)), Counter()
    for heading in re.findall(r"^#{1,6} +(.*\S)", text, re.M):
        words = re.sub(r"\]\([^)]*\)", "", heading).lower()
        anchor = re.sub(r"[^\w -]", "", words).replace(" ", "-")
        found.add(f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
        seen[anchor] += 1
    return found


def links(path):
    """Yields the line number, the file and the anchor of each relative link."""
    text = without(CODE_SPAN, without(FENCED, path.read_text()))
    for match in TARGET.finditer(text):
        if not re.match(r"[a-z]+:", match[1]):
            name, _, anchor = unquote(match[1]).partition("#")
            target = (path.parent / name).resolve() if name else path
            yield text.count("\n", 0, match.start(1)) + 1, target, anchor


def problems(path, chapters):
    """Yields the line number and the description of each problem in a file."""
    for line, target, anchor in links(path):
        if not target.is_relative_to(ROOT):
            yield line, "the link leaves the repository"
        elif not target.exists():
            yield line, f"{target.relative_to(ROOT)} does not exist"
        elif anchor and target.suffix == ".md" and anchor not in anchors(target):
            yield line, f"{target.relative_to(ROOT)} has no heading #{anchor}"
    if path.is_relative_to(SUMMARY.parent) and path not in chapters:
        yield 1, f"add this page to {SUMMARY.relative_to(ROOT)}"


def main():
    command = ("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.md")
    chapters = {SUMMARY} | {target for _, target, _ in links(SUMMARY)}
    status = 0
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            for line, problem in problems(ROOT / name, chapters):
                print(f"{name}:{line}: {problem}")
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
