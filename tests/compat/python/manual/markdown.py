"""Finds the headings, the comments and the fenced blocks of a page of the manual."""

import re
import textwrap
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[4]
PART = re.compile(
    r"^(?P<level>#+) (?P<heading>[^\n]*)$"
    r"|^ *<!-- (?P<directive>[a-z ]+): (?P<argument>.*?) -->$"
    r"|^ *```(?P<language>\w*)[^\n]*\n(?P<text>.*?)^ *```$",
    re.MULTILINE | re.DOTALL,
)


def blocks(page: str, *languages: str) -> list[tuple[str, str]]:
    """The text of each block in one of the languages, after its nearest heading. `page` is a path in the repository."""
    found = []
    heading = ""
    for part in PART.finditer((REPOSITORY / page).read_text(encoding="utf-8")):
        heading = part["heading"] or heading
        if part["language"] in languages:
            found.append((heading, textwrap.dedent(part["text"])))
    return found
