"""Upgrades the CSI drivers with `helm upgrade --wait` on a real control plane. No pod runs. Needs root.

Usage: helm_wait.py IKA IKA_OPERATOR TOOLS [CHART]
"""

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from control_plane import HOST, ApiError, ControlPlane, wait_for

PODS = "/api/v1/namespaces/ika/pods"
READY = {"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}


def report_pods_ready(api: ControlPlane) -> None:
    """Stands in for a kubelet."""
    for pod in api.get(PODS)["items"]:
        if pod["status"]["phase"] != "Running":
            try:
                api.request("PATCH", f"{PODS}/{pod['metadata']['name']}/status", READY)
            except ApiError as error:
                if error.code != 404:
                    raise


def helm(api: ControlPlane, *arguments: str | Path) -> str:
    with ThreadPoolExecutor() as executor:
        done = executor.submit(api.run, "helm", *arguments, "--namespace=ika")
        while not done.done():
            report_pods_ready(api)
            time.sleep(1)
    return str(done.result().stdout)


def images(api: ControlPlane, part: str) -> list[str]:
    pods = api.get(f"{PODS}?labelSelector=app.kubernetes.io/component=csi-{part}")["items"]
    return [pod["spec"]["containers"][0]["image"] for pod in pods]


def upgrade(api: ControlPlane, chart: Path) -> None:
    api.run("kubectl", "create", "namespace", "ika")
    api.request("POST", "/api/v1/nodes", {"metadata": {"name": "node1", "labels": {"kubernetes.io/os": "linux"}}})
    wait = ["--wait", "--timeout=4m"]
    helm(api, "install", "ika", chart, "--skip-crds", "--set=image=ika:1,operator.enabled=false", *wait)
    again: list[str | Path] = ["upgrade", "ika", chart, "--reset-then-reuse-values"]
    notes = helm(api, *again, "--set=image=ika:2", *wait)
    assert [images(api, "file"), images(api, "mounter")] == [["ika:2"], ["ika:1"]]
    assert "--set csi.mounterImage=ika:2" in notes, notes

    assert "mounterImage" not in helm(api, *again, "--set=csi.mounterImage=ika:2")
    assert images(api, "mounter") == ["ika:1"]
    api.run("kubectl", "delete", "pods", "--selector=app.kubernetes.io/component=csi-mounter")
    wait_for("the new mounter", lambda: images(api, "mounter") == ["ika:2"])


if __name__ == "__main__":
    if os.getpid() != 1:
        # When this process ends, the kernel kills the control plane.
        os.execvp("unshare", ["unshare", "--net", "--pid", "--fork", "--kill-child", sys.executable, "-B", *sys.argv])
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    for command in ["link set lo up", f"address add {HOST} dev lo"]:
        subprocess.run(["ip", *command.split()], check=True)
    tools, chart, *_ = (Path(path).resolve() for path in [*sys.argv[3:], Path(__file__).parent.parent / "chart"])
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        upgrade(ControlPlane(tools, Path(directory)), chart)
