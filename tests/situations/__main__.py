"""Runs verified workloads of every service through bad situations. Needs root, /dev/fuse and a C compiler."""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

from .cluster import Cluster
from .hosts import system
from .rows import GRAY_ROWS, GROUPS, LONG_ONLY, ROWS, SERVER_ROWS, SHAPE_ROWS, group_of
from .runner import FAILED, Results, print_table, run_rows
from .server import SingleServer
from .shapes import Racks, TwoHosts
from .world import POOL_KINDS, Options, World

# When the harness ends, the kernel ends all processes in these namespaces and removes their mounts and networks. The
# shell is their first process, and collects the orphans.
NAMESPACES = "setpriv --pdeathsig KILL unshare --net --mount --pid --mount-proc --kill-child".split()
# The load is paced, but the daemons have deadlines in real time. So they get the CPU before compilers and other tests.
# Where Linux divides the CPU by session, only the session's own nice value counts against other sessions.
FIRST_SCRIPT = '[ ! -w /proc/self/autogroup ] || echo -5 >/proc/self/autogroup; "$@"; exit'
FIRST_PROCESS = ["nice", "-n", "-5", "bash", "-c", FIRST_SCRIPT, "harness"]
SERVER = "server"
CLUSTERS: dict[str, type[Cluster]] = {SERVER: SingleServer, "two-hosts": TwoHosts, "rack": Racks}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("situations", description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"Run only these rows: {', '.join(ROWS)}")
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--libraries", type=Path, help="Use the C libraries here, and not in `lib` beside the program")
    parser.add_argument("--nfs-packages", type=Path, help="Also test NFS, with the packages that are unpacked here")
    parser.add_argument("--long", action="store_true", help="Run each row in full, and combine situations at random")
    parser.add_argument("--group", choices=GROUPS, help="Run only those of the rows that are in this group")
    parser.add_argument("--pool", choices=POOL_KINDS, help="Run the rows about gray failures on this kind of pool only")
    parser.add_argument("--clusters", type=int, choices=range(1, 5), default=1, help="Divide the rows among clusters")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="Repeat the choices of a run")
    parser.add_argument("--keep", action="store_true", help="Keep the logs also if the run passes")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    for name in set(arguments.rows) - set(ROWS):
        parser.error(f"invalid row `{name}`: expected one of {', '.join(ROWS)}")
    wanted = arguments.rows or [name for name in ROWS if arguments.long or name not in LONG_ONLY]
    arguments.rows = [name for name in ROWS if name in wanted and arguments.group in (None, group_of(name))]
    if arguments.pool and (others := [name for name in arguments.rows if name not in GRAY_ROWS]):
        parser.error(f"invalid row `{others[0]}` for --pool: expected one of {', '.join(GRAY_ROWS)}")
    return arguments


def divide(arguments: argparse.Namespace) -> dict[str, list[str]]:
    """The rows of each cluster, by its name."""
    on_hosts = [name for name in arguments.rows if name not in SERVER_ROWS | SHAPE_ROWS]
    shares = {str(number): on_hosts[number :: arguments.clusters] for number in range(arguments.clusters)}
    shares[SERVER] = [name for name in arguments.rows if name in SERVER_ROWS]
    shares |= {name: [name] for name in arguments.rows if name in SHAPE_ROWS}
    return {name: rows for name, rows in shares.items() if rows}


def run_outside(arguments: argparse.Namespace) -> int:
    """Starts one harness for each cluster, and merges their results."""
    if not arguments.rows:
        print(f"none of the selected rows is in the group {arguments.group}")
        return 0
    print(f"the seed is {arguments.seed}", flush=True)
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[1])}
    again = [*NAMESPACES, *FIRST_PROCESS, sys.executable, "-B", "-m", __package__, *sys.argv[1:]]
    with tempfile.TemporaryDirectory(prefix="ika-") as parent:
        roots = [Path(parent, name) for name in divide(arguments)]
        harnesses: list[subprocess.Popen[bytes]] = []
        for root in roots:
            if len(harnesses) == arguments.clusters:
                harnesses[0].wait()
            root.mkdir()
            words = [*again, f"--seed={arguments.seed}", f"--inside={root}"]
            # Linux may divide the CPU by session. In the caller's, a hundred processes would count as one compiler.
            harnesses.append(subprocess.Popen(words, env=environment, start_new_session=True))
        statuses = [harness.wait() for harness in harnesses]
        results: Results = {}
        for root, status in zip(roots, statuses):
            if (root / "results.json").exists():
                results |= json.loads((root / "results.json").read_text())
            if (status or arguments.keep) and (root / "log").exists():
                print(f"the logs of cluster {root.name} are in {shutil.move(root / 'log', f'{parent}-log{root.name}')}")
    print_table(arguments.rows, results)
    return int(any(statuses))


def run_inside(arguments: argparse.Namespace) -> int:
    if os.getppid() != 1:
        sys.exit("--inside is only for the harness's own namespaces")
    system("mount", "-t", "tmpfs", "run", "/run")
    program, root = arguments.program.resolve(), arguments.inside
    libraries = (arguments.libraries or program.with_name("lib")).resolve()
    nfs_packages = arguments.nfs_packages and arguments.nfs_packages.resolve()
    cluster = CLUSTERS.get(root.name, Cluster)(program, root)
    pools = (arguments.pool,) if arguments.pool else POOL_KINDS if cluster.has_erasure else POOL_KINDS[:1]
    world = World(Options(program, libraries, nfs_packages, arguments.long, arguments.seed, pools), cluster)
    try:
        world.start()
        results = run_rows(world, divide(arguments)[root.name])
        (root / "results.json").write_text(json.dumps(results))
        return int(any(FAILED in cells.values() for cells in results.values()))
    except Exception:
        traceback.print_exc()
        return 1
    finally:
        world.cluster.save_logs()


if __name__ == "__main__":
    parsed = parse_arguments()
    exit_status = run_inside(parsed) if parsed.inside else run_outside(parsed)
    # The workloads' threads still run, and must not see the interpreter shut down.
    sys.stdout.flush()
    os._exit(exit_status)
