"""Compares what a command has printed with what its page shows.

Words must be the same. Sizes, times, ids and keys differ between runs, and so do the widths of columns. Counts are
compared only in a reply of one line. `…` stands for any text within a line, or alone for any number of lines.
"""

import re

VARYING = re.compile(
    r"\d{4}-\d\d-\d\d[T ][\d:.]+(Z|\+0000)?"  # a time
    r"|\b\d{8}T\d{6}Z|\b[A-Z][a-z]{2} [A-Z][a-z]{2} +\d+ [\d:]{8} \d{4}"  # a time in a name, or in Ceph's format
    r"|\b[A-Z][a-z]{2}, \d\d [A-Z][a-z]{2} \d{4} [\d:]{8} GMT"  # a time in HTTP's format
    r"|ika-join-\S+|\b[A-Z0-9]{20}\b|(?<![\w-])[\w-]{40}(?![\w-])"  # a token, an access key or a secret
    r"|\b[0-9a-f]{8,}(-[0-9a-f]{4,})*\b|\b[0-9A-F]{8,}\b"  # an id
    r"|(?<!\w)\d+(\.\d+)? ?([KMGT]?i?B|ms|s|min|m|h|d|seconds?|minutes?)\b"  # a size or a duration
)
# The number in a name, such as osd.1 or node2, is always compared.
NUMBER = re.compile(r"(?<!\w)(?<!osd\.)\d+([.,]\d+)*(e-?\d+)?")


def matches(shown: list[str], printed: str) -> bool:
    def stable(line: str) -> str:
        line = VARYING.sub("#", line)
        return " ".join((line if len(shown) == 1 else NUMBER.sub("#", line)).split())

    pattern = ""
    for line in filter(None, map(stable, shown)):
        pattern += r"(?:.*\n)*?" if line == "…" else ".*".join(map(re.escape, line.split("…"))) + r"\n"
    # A terminal shows only what follows a line's last carriage return.
    visible = (stable(line.rstrip("\r").rpartition("\r")[2]) for line in printed.split("\n"))
    return bool(re.fullmatch(pattern, "".join(f"{line}\n" for line in visible if line)))
