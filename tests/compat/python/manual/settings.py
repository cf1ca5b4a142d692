"""Checks that docs/reference/settings.md says what `ika config help` does. Takes the program; UPDATE=1 writes the page."""

import json
import os
import subprocess
import sys
import textwrap
from typing import Any

from .markdown import REPOSITORY

PAGE = "docs/reference/settings.md"
HEAD = """\
<!-- Generated from `ika config help` by `UPDATE=1 ./dev test -p ika-tests-compat page_of_settings`. -->
# Settings

`ika config set WHO NAME VALUE` changes a setting, `ika config get WHO NAME` reads it, and `ika config rm WHO NAME`
returns to the default. [Daemons](../operating/daemons.md#options) has an example. Where Ceph has the same option, the
name is Ceph's.

Sizes take a binary unit (`4K`, `10G`), and durations a unit (`30s`, `15min`, `4h`, `7d`). A change takes effect at once,
unless its entry says otherwise.

This page is generated from `ika config help --format json`, which needs no cluster.
"""
# The heading and the introduction of each scope.
SCOPES = {
    "daemon": (
        "Settings of daemons",
        "The monitors store these. WHO is `global`, a daemon type such as `osd`, a mask such as `osd/class:ssd`, or one "
        "daemon such as `osd.3`; the most specific wins.",
    ),
    "cluster": ("Settings of the cluster", "The monitors store one value of each. WHO is `global`."),
    "s3": ("Settings of S3", "The S3 pools store one value of each, for all gateways. WHO is `global`."),
    "host": (
        "Settings of a host",
        "These are in the [`ika.toml`](configuration.md) of the managed host on which you run the command, and apply "
        "to its daemons. WHO is a role such as `s3`, or one daemon.",
    ),
}


def paragraph(text: str) -> str:
    return textwrap.fill(text, 120, break_long_words=False, break_on_hyphens=False)


def entry(setting: dict[str, Any]) -> str:
    description = setting["desc"].rstrip(".")
    default = f"`{setting['default']}`" if setting["default"] else "none"
    facts = [f"**Default:** {default}.", f"**Values:** {setting['accepts']}."]
    if setting["readers"]:
        facts.append(f"**Read by:** {', '.join(setting['readers'])}.")
    if not setting["can_update_at_runtime"]:
        facts.append("A change needs a restart.")
    parts = [f"### {setting['name']}", f"{description[:1].upper()}{description[1:]}.", " ".join(facts)]
    return "\n\n".join(map(paragraph, parts))


def page(settings: list[dict[str, Any]]) -> str:
    sections: dict[str, list[str]] = {scope: [] for scope in SCOPES}
    for setting in sorted(settings, key=lambda setting: setting["name"]):
        sections[setting["scope"]].append(entry(setting))
    parts = [HEAD.rstrip()]
    for scope, (heading, introduction) in SCOPES.items():
        if sections[scope]:
            parts += [f"## {heading}", paragraph(introduction), *sections[scope]]
    return "\n\n".join(parts) + "\n"


def main(program: str) -> None:
    # Without a cluster, the program describes its own settings.
    environment = os.environ | {"IKA_CONFIG": "/nonexistent/ika.toml"}
    current = page(json.loads(subprocess.check_output([program, "config", "help", "--format=json"], env=environment)))
    file = REPOSITORY / PAGE
    if "UPDATE" in os.environ:
        file.write_text(current, encoding="utf-8")
    if file.read_text(encoding="utf-8") != current:
        sys.exit(f"{PAGE} is stale; `UPDATE=1 ./dev test -p ika-tests-compat page_of_settings` writes it")


if __name__ == "__main__":
    main(*sys.argv[1:])
