"""The code blocks of a Markdown page. CONTRIBUTING.md describes the marks that tests read."""

import re
import shlex
from typing import NamedTuple

from .binaries import REPOSITORY

BLOCK = re.compile(r"^(?:<!-- test: (\w+) -->\n)?```(\w*)\n(.*?)^```$", re.M | re.S)
MARKS = ("", "background", "kubernetes", "release", "output", "skip")


class Block(NamedTuple):
    #: The word in a `<!-- test: WORD -->` line above the block, or an empty string.
    mark: str
    language: str
    text: str


def blocks(page):
    """Returns the code blocks of a page, which is named by its path in the repository."""
    found = [Block(*match) for match in BLOCK.findall((REPOSITORY / page).read_text())]
    for block in found:
        assert block.mark in MARKS, f"{page}: unknown mark {block.mark!r}"
        assert block.language, f"{page}: this block needs a language, such as sh:\n{block.text}"
    return found


def plugin_commands(page, heading):
    """Returns the arguments of each `kubectl ringkv` command in the code blocks of a section."""
    section = (REPOSITORY / page).read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [shlex.split(line) for line in re.findall(r"^ *kubectl ringkv (.*)", section.replace("\\\n", ""), re.M)]
