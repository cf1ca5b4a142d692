"""An mdBook preprocessor that takes the table of contents from README.md, so that the pages are listed only once.

A heading of README.md becomes a part, and the first link of each table row a chapter. If that chapter is another
README.md, the links of its lists become its subchapters. The build fails if a page of docs/ is in none of them.
"""

import json
import posixpath
import re
import sys
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parent
INDEX = DOCS / "README.md"
HEADING = re.compile(r"#{2,} (.+)")
ROW = re.compile(r"\| \[([^\]]+)\]\(([^)]+)\)")
LIST_ITEM = re.compile(r"^- \[([^\]]+)\]\(([^)]+)\)", re.MULTILINE)
# Code comes first, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`]*`|\[((?:`[^`]*`|[^\]`])+)\]\(([^):#]+)(#[^)]*)?\)", re.DOTALL)

Item = dict[str, Any]


def site_path(file: Path) -> str | None:
    """The file's path in the site, or None for a source file, which the site does not contain."""
    if file.is_relative_to(DOCS):
        # internals/index.md is about the ordered index, so only the top README.md becomes the index.
        return "index.md" if file == INDEX else file.relative_to(DOCS).as_posix()
    if file.parent == DOCS.parent and file.suffix == ".md" and file.name != INDEX.name:
        return file.name
    return None


def content(page: Path, path: str) -> str:
    """The page's text, with its links adapted to the site."""

    def adapt(match: re.Match[str]) -> str:
        label, link, anchor = match.groups(default="")
        if not link:
            return match[0]
        file = (page.parent / link).resolve()
        if target := site_path(file):
            return f"[{label}]({posixpath.relpath(target, posixpath.dirname(path) or '.')}{anchor})"
        source = file.relative_to(DOCS.parent).as_posix()
        return label if source in label else f"{label} (`{source}`)"

    return CODE_OR_LINK.sub(adapt, page.read_text(encoding="utf-8"))


def chapter(name: str, page: Path, unlisted: set[Path], number: list[int] | None) -> Item:
    path = site_path(page)
    if path is None:
        sys.exit(f"invalid chapter {page}: expected a page in docs/ or at the top of the repository")
    if page.is_relative_to(DOCS) and page not in unlisted:
        sys.exit(f"invalid chapter {page}: expected a page that exists and is listed once")
    unlisted.discard(page)
    children = []
    if number and page.name == INDEX.name:
        for title, link in LIST_ITEM.findall(page.read_text(encoding="utf-8")):
            children.append(chapter(title, (page.parent / link).resolve(), unlisted, [*number, len(children) + 1]))
    fields = {"name": name, "content": content(page, path), "path": path, "source_path": path}
    return {"Chapter": fields | {"number": number, "sub_items": children, "parent_names": []}}


def contents() -> list[Item]:
    unlisted = set(DOCS.rglob("*.md")) - {DOCS / "SUMMARY.md"}
    items = [chapter("Contents", INDEX, unlisted, None)]
    for line in INDEX.read_text(encoding="utf-8").splitlines():
        if heading := HEADING.match(line):
            items.append({"PartTitle": heading[1]})
        elif row := ROW.match(line):
            items.append(chapter(row[1], (DOCS / row[2]).resolve(), unlisted, [len(items)]))
    if unlisted:
        sys.exit(f"no index lists {', '.join(sorted(map(str, unlisted)))}: expected a row in docs/README.md")
    return items


if __name__ == "__main__" and sys.argv[1:2] != ["supports"]:
    _context, book = json.load(sys.stdin)
    json.dump(book | {"items": contents()}, sys.stdout)
