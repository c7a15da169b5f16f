"""An mdBook preprocessor that adapts the manual's links, which are written for a Git host, to the book.

A link that leaves the book leads to the file in this clone, or below the URL in `ENROUTE_SOURCE_URL` if that is set.
"""

import json
import os
import posixpath
import re
import sys
from pathlib import Path
from typing import Any

#: Code comes first, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\]\((?P<path>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)", re.M | re.S)
OUTSIDE_THE_BOOK = ("docs/design/", "docs/bench/")


def rewrite(text: str, page: str, source_url: str) -> str:
    def replace(match: re.Match[str]) -> str:
        path = match["path"]
        if path is None:
            return match[0]
        target = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page), path))
        if not target.startswith("docs/") or target.startswith(OUTSIDE_THE_BOOK):
            path = f"{source_url}/{target}"
        elif posixpath.basename(path) == "README.md":
            # mdBook renames these pages, but not the links to them.
            path = posixpath.join(posixpath.dirname(path), "index.md")
        return f"]({path}{match['anchor'] or ''})"

    return CODE_OR_LINK.sub(replace, text)


def rewrite_chapters(items: list[Any], source_url: str) -> None:
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            chapter["content"] = rewrite(chapter["content"], chapter["path"], source_url)
            rewrite_chapters(chapter["sub_items"], source_url)


def main() -> None:
    if sys.argv[1:2] == ["supports"]:
        return
    context, book = json.load(sys.stdin.buffer)
    source_url = os.environ.get("ENROUTE_SOURCE_URL") or Path(context["root"]).resolve().as_uri()
    rewrite_chapters(book["items"], source_url.rstrip("/"))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
