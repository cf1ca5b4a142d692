"""The pages with shell blocks: those that run here, and the reason for each of the others."""

from hosts.site import Site
from situations.checks import expect

from . import tutorial
from .markdown import REPOSITORY
from .page import has_shell_blocks, read
from .reader import Reader
from .scenes import SCENES

# Each page starts on new hosts. Its `setup` comments, or its scene, create what its prose assumes.
USUAL = ["README.md", "CONTRIBUTING.md", "docs/start.md", "docs/using/file-system.md"]
LONG = [
    "docs/operating/add-a-host.md",
    "docs/operating/authentication.md",
    "docs/operating/daemons.md",
    "docs/operating/disks.md",
    "docs/operating/full-cluster.md",
    "docs/operating/guards.md",
    "docs/operating/jobs.md",
    "docs/operating/machine-room.md",
    "docs/operating/monitoring.md",
    "docs/operating/network.md",
    "docs/operating/planning.md",
    "docs/operating/racks.md",
    "docs/operating/time.md",
    "docs/operating/troubleshooting.md",
    "docs/operating/two-hosts.md",
    "docs/operating/two-rooms.md",
    "docs/server/disks.md",
    "docs/server/public-bucket.md",
    "docs/server/restore-a-file.md",
    "docs/server/share-files.md",
    "docs/server/space.md",
    "docs/server/uninstall.md",
    "docs/server/vm.md",
    "docs/using/block.md",
    "docs/using/nfs.md",
    *(page for page in SCENES if page != tutorial.PAGE),
]

NOT_RUN = {
    "docs/operating/csi.md": "needs a kubelet",
    "docs/operating/damage.md": "needs an object whose replicas are all lost",
    "docs/operating/gray-failures.md": "needs a slow disk, a hung disk and a wrong MTU",
    "docs/operating/https.md": "needs DNS names and certificates; hosts/applications.py runs its proxies",
    "docs/operating/kubernetes.md": "needs Kubernetes",
    "docs/operating/minio.md": "needs Docker; hosts/compose.py runs it",
    "docs/operating/remotes.md": "needs systemd, and a second key of another service",
    "docs/operating/upgrading.md": "needs an earlier release",
    "docs/reference/commands.md": "waits for an OSD to be drained",
    "docs/server/boot.md": "needs systemd; server_under_systemd.sh runs its command",
    "docs/server/lost-disk.md": "step 5 of the tutorial runs its command",
    "docs/using/openstack.md": "needs OpenStack",
    "docs/using/proxmox.md": "needs Proxmox VE",
    "docs/using/python.md": "builds the wheel; python_package.rs runs the page's Python",
}


def follow(site: Site, page: str) -> None:
    reader = Reader(site, page)
    for section in read(page):
        reader.follow(section)


def check_coverage() -> None:
    files = [REPOSITORY / "README.md", *(REPOSITORY / "docs").rglob("*.md")]
    pages = {file.relative_to(REPOSITORY).as_posix() for file in files}
    pages = {page for page in pages if not page.startswith("docs/decisions/") and has_shell_blocks(page)}
    # This parses the pages that only the long tests run, too.
    running = {page for page in [*USUAL, *LONG, tutorial.PAGE] if any(section.steps for section in read(page))}
    unlisted = sorted(pages - running - set(NOT_RUN))
    expect(not unlisted, f"no test runs the shell blocks of {unlisted}: expected them in a list of {__file__}")
