"""links DIR: checks that the site's links and images lead to its files and anchors. It does not use the network."""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors = {""}
        self.links: set[str] = set()
        self.feed(path.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src"))


def works(path: Path, link: str) -> bool:
    url = urlsplit(link)
    if url.scheme:
        return True
    target = (path.parent / unquote(url.path)).resolve() if url.path else path
    if target in pages:
        return unquote(url.fragment) in pages[target].anchors
    return target.is_file() and target.is_relative_to(site)


site = Path(sys.argv[1]).resolve()
pages = {path: Page(path) for path in site.rglob("*.html")}
broken = sorted((path, link) for path, page in pages.items() for link in page.links if not works(path, link))
print(f"{len(pages)} pages")
if broken:
    sys.exit("\n".join(f"{path.relative_to(site)}: the link {link} leads nowhere" for path, link in broken))
