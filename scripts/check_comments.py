"""Fails if a line of a comment in a Rust, Python, shell or protobuf file is too wide.

rustfmt and Ruff do not wrap comments. Python docstrings count as comments, and a comment that
follows code on the same line does not. Lines that cannot be wrapped are exempt: URLs, table rows,
diagrams and fenced code blocks. So is the generated schema, whose comments are checked in Rust.
"""

import ast
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
COLUMNS_MAX = 100
GENERATED = "docs/reference/formats.proto"
MARKERS = {".rs": "//", ".proto": "//", ".py": "#", ".sh": "#"}
#: Matches a URL, a table row, or a box-drawing character.
UNWRAPPABLE = re.compile(r"https?://|^[\s/!#:]*\|.*\|$|[\u2500-\u257f]")


def language(path):
    """Returns the suffix of the file's language. A script without one is known by its shebang."""
    if path.suffix:
        return path.suffix
    with path.open("rb") as file:
        first = file.readline()
    if not first.startswith(b"#!"):
        return None
    return ".py" if b"python" in first else ".sh"


def docstring_lines(text):
    """Returns the numbers of the lines that belong to docstrings."""
    return {
        number
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        for number in range(node.lineno, node.end_lineno + 1)
    }


def wide_comments(text, suffix):
    """Yields the number and the width of each comment line that is too wide."""
    docstrings = docstring_lines(text) if suffix == ".py" else ()
    is_fenced = False
    for number, line in enumerate(text.split("\n"), 1):
        if not line.lstrip().startswith(MARKERS[suffix]) and number not in docstrings:
            is_fenced = False
        elif line.lstrip(" /!#").startswith("```"):
            is_fenced = not is_fenced
        elif len(line) > COLUMNS_MAX and not is_fenced and not UNWRAPPABLE.search(line):
            yield number, len(line)


def main():
    command = ("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    status = 0
    for name in subprocess.check_output(command, cwd=ROOT, text=True).split("\0"):
        path = ROOT / name
        if name != GENERATED and path.is_file() and (suffix := language(path)) in MARKERS:
            for number, width in wide_comments(path.read_text(), suffix):
                print(f"{name}:{number}: wrap this comment ({width} columns) at {COLUMNS_MAX}")
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
