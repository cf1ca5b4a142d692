"""Checks that every relative link and image of the built site resolves, anchor included. Takes the site's directory.

`./dev tidy` checks the Markdown with GitHub's rules for anchors. mdBook has its own rules, and book.py moves pages.
"""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

# mdBook's page for a missing address links from the root of the web server.
SKIPPED = {"404.html"}


class Page(HTMLParser):
    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        self.links.update(value for name, value in attrs if name in ("href", "src") and value)


def broken_links(site: Path) -> list[str]:
    pages = {file: Page(file) for file in sorted(site.rglob("*.html")) if file.name not in SKIPPED}
    if not pages:
        sys.exit(f"invalid site {site}: expected a directory with HTML files")
    broken = []
    for file, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme or url.netloc:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            if not target.is_relative_to(site) or not target.exists():
                broken.append(f"{file.relative_to(site)}: `{link}` names no file of the site")
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                broken.append(f"{file.relative_to(site)}: `{link}` names no heading of that page")
    return broken


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit("\n".join(broken_links(Path(sys.argv[1]).resolve())) or 0)
