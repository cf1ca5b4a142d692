"""Follows one page, named by its path from the top of the repository, or the `usual` or the `long` guides."""

import subprocess
import sys
from functools import partial

from hosts.launch import launch

from . import guides, tutorial

LISTS = {"usual": guides.USUAL, "long": guides.LONG}


def main() -> int | str:
    if len(sys.argv) > 1 and sys.argv[1] in LISTS:
        # Each page gets namespaces of its own, and one failure does not hide the next.
        again = ["setpriv", "--pdeathsig", "KILL", sys.executable, "-B", "-m", "manual"]
        failed = [page for page in LISTS[sys.argv[1]] if subprocess.call([*again, page, *sys.argv[2:]])]
        return f"these pages do not work: {failed}" if failed else 0
    scenarios = {page: partial(guides.follow, page=page) for page in guides.USUAL + guides.LONG}
    return launch("manual", {**scenarios, tutorial.PAGE: tutorial.follow})


sys.exit(main())
