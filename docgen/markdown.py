"""The few forms of Markdown that the generated pages use."""

import re
import textwrap

WIDTH = 125


def wrap(text: str, first: str = "") -> str:
    """Lines after the first are indented by the length of `first`. A link stays on one line."""
    glued = re.sub(r"\[[^]]*\]\(", lambda link: link[0].replace(" ", "\0"), text)
    return textwrap.fill(glued, WIDTH, initial_indent=first, subsequent_indent=" " * len(first), break_on_hyphens=False,
                         break_long_words=False).replace("\0", " ")


def escape(text: str) -> str:
    """For a message of a program: outside its code spans, Markdown would hide <key> and take * for emphasis."""
    return re.sub(r"`[^`]*`|[<*]", lambda found: found[0] if found[0][0] == "`" else "\\" + found[0], text)
