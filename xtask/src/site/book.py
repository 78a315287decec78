"""book DESCRIPTORS DIR: writes mdBook's sources: the pages in the manual's index, and whatever their links reach."""

import os
import re
import shutil
import sys
from functools import partial
from pathlib import Path

from . import api

INDEX = Path("docs/README.md")
GUIDE = Path("docs/reference/api.md")
# On the site, links to this file lead to the generated reference.
SERVICE = Path("proto/quoin/v1/cluster.proto")
IMAGES = {".png", ".svg", ".jpg"}
# A block of code, which stays as it is, or the path in a relative link.
LINK = re.compile(r"```.*?```|(?<=\]\()([^)#:\s]+)(?=[)#])", re.DOTALL)


def resolve(page: Path, link: str) -> Path:
    path = Path(os.path.normpath(page.parent / link))
    if not path.exists() or not path.resolve().is_relative_to(Path.cwd()):
        sys.exit(f"{page}: the link {link} leads nowhere")
    return path


def on_site(path: Path) -> Path:
    """Other files and directories get pages too, because a browser would download them or find nothing."""
    return path if path.suffix in {".md", *IMAGES} else Path(f"{path}.md")


class Book:
    def __init__(self, sources: Path, reference: str) -> None:
        self.sources = sources
        self.reference = reference
        self.paths: list[Path] = []
        self.summary: list[str] = []

    def add(self, title: str, path: Path) -> None:
        if path not in self.paths:
            self.paths.append(path)
            self.summary.append(f"- [{title}]({on_site(path)})")

    def add_index(self) -> None:
        """Each row of the index's tables becomes a part of the sidebar."""
        section = ""
        for line in INDEX.read_text().splitlines():
            if line.startswith("## "):
                section = line.removeprefix("## ") + ": "
            elif line.startswith("|") and (links := re.findall(r"\[(.+?)\]\(([^)#]+)", line)):
                part = section + line.split("|")[1].strip()
                self.summary.append(f"\n# {part[0].upper()}{part[1:]}\n")
                for title, link in links:
                    self.add(title, path := resolve(INDEX, link))
                    if path == GUIDE:
                        self.add(api.TITLE, SERVICE)

    def place(self, path: Path) -> Path:
        (self.sources / path).parent.mkdir(parents=True, exist_ok=True)
        return self.sources / path

    def follow(self, page: Path, link: re.Match[str]) -> str:
        if not link[1]:
            return link[0]
        path = resolve(page, link[1])
        if path.suffix in IMAGES:
            shutil.copyfile(path, self.place(path))
        else:
            self.add("/".join(path.parts[-2:]), path)
        return os.path.relpath(on_site(path), page.parent)

    def page(self, path: Path) -> str:
        if path == SERVICE:
            return self.reference
        if path.suffix == ".md":
            return LINK.sub(partial(self.follow, path), path.read_text())
        if path.is_file():
            return f"# {path}\n\n````{path.suffix[1:] or 'text'}\n{path.read_text()}\n````\n"
        text = f"# {path}\n\n"
        for file in sorted(filter(Path.is_file, path.rglob("*"))):
            shutil.copyfile(file, self.place(Path(f"{file}.txt")))
            text += f"- [`{file.relative_to(path)}`]({file.relative_to(path.parent)}.txt)\n"
        return text

    def write(self) -> None:
        self.add("Quoin", Path("README.md"))
        self.add("The manual", INDEX)
        self.add_index()
        self.summary.append("\n# Other files\n")
        # The list grows as links are followed.
        for path in self.paths:
            self.place(on_site(path)).write_text(self.page(path))
        self.place(Path("SUMMARY.md")).write_text("\n".join(self.summary))


descriptors, directory = map(Path, sys.argv[1:])
shutil.copy(Path(__file__).with_name("book.toml"), directory)
Book(directory / "src", api.reference(descriptors)).write()
