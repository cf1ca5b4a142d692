"""The checks that need no cluster: the pages are covered and brief, and the runner notices a wrong page."""

import unittest

from . import guides, tutorial
from .markdown import blocks
from .output import matches
from .page import Command, PowerOff, Section, parse

PAGE = """\
<!-- setup: node2$ ika join -->
## First
```console
$ ika status \\
    --format json
{}
node2$ false  # exits with 1
```
<!-- not run: needs a disk -->
```sh
mkfs /dev/sdb
```
<!-- power off: node2 -->
```toml
$ not a command
```
   ```sh
   # A reader's note
   echo '
   quoted'
   ```
"""


class Pages(unittest.TestCase):
    def test_every_page_with_shell_blocks_runs_or_has_a_reason(self) -> None:
        guides.check_coverage()

    def test_the_tutorial_needs_few_commands_and_no_internal_concepts(self) -> None:
        tutorial.check_brevity()

    def test_the_readme_has_the_tested_commands_for_three_hosts(self) -> None:
        shown = dict(blocks("README.md", "sh"))["A cluster of three hosts"]
        self.assertIn(("Three hosts in three commands", shown), blocks("docs/operating/install.md", "sh"))


class Runner(unittest.TestCase):
    def test_a_page_becomes_its_steps(self) -> None:
        failing = Command(7, "false  # exits with 1", "node2", shown=[])
        status = Command(4, "ika status \\\n    --format json", shown=["{}"])
        first = Section("First", [status, failing, PowerOff(13, "node2"), Command(19, "echo '\nquoted'")])
        self.assertEqual(parse(PAGE), [Section("", [Command(1, "ika join", "node2", is_hidden=True)]), first])
        self.assertEqual((status.status, failing.status), (0, 1))

    def test_wrong_markup_is_refused(self) -> None:
        for page in "<!-- set up: true -->", "```console\nls\n```", "```sh\necho '\n```", "<!-- not run: x -->\n## A":
            self.assertRaises(ValueError, parse, page)

    def test_only_varying_values_and_omissions_may_differ(self) -> None:
        shown = ["ID        SIZE  TIME", "…", "e56696e6  267 B  2026-12-31T07:06:18Z", "osd.1 is up: …"]
        printed = "ID SIZE TIME\nother\n0123abcd 1.5 KiB 2027-01-01T00:00:00Z\nosd.1 is up: since today\n"
        self.assertTrue(matches(shown, printed))
        for old, new in ("is up", "is down"), ("osd.1", "osd.2"), ("ID ", ""), ("today\n", "today\nwarning\n"):
            self.assertFalse(matches(shown, printed.replace(old, new)), new)
        self.assertFalse(matches([], "warning\n"))
        self.assertFalse(matches(["HEALTH_OK"], ""))
        self.assertFalse(matches(["ceph_health_status 0"], "ceph_health_status 1\n"))


if __name__ == "__main__":
    unittest.main()
