"""Runs a backup schedule under the operator, on a real control plane. Needs root.

Usage: backups.py IKA IKA_OPERATOR TOOLS, as for lifecycle.py. The remote is an `ika server` whose name only a proxy
knows, and whose key only a stand-in for a container's role provides. Both listen on the test's own loopback.
"""

import contextlib
import http.server
import json
import os
import socket
import socketserver
import subprocess
import sys
import threading
from pathlib import Path

import lifecycle
from lifecycle import CHART, CONTENT, Test, refused

S3_PORT = 9000
KEY = {"AccessKeyId": "remote-user", "SecretAccessKey": "remote-secret", "Expiration": "2100-01-01T00:00:00Z"}


class Role(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(KEY).encode())


def relay(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(ConnectionError):
        while data := source.recv(1 << 16):
            target.sendall(data)


class Proxy(socketserver.BaseRequestHandler):
    """Passes every request on to the remote, which also accepts the absolute URLs that a proxy gets."""

    def handle(self) -> None:
        with socket.create_connection(("127.0.0.1", S3_PORT)) as remote:
            threading.Thread(target=relay, args=(remote, self.request), daemon=True).start()
            relay(self.request, remote)


def serve(handler: type[socketserver.BaseRequestHandler]) -> str:
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def starts_the_remote(test: Test) -> None:
    root = {"MINIO_ROOT_USER": KEY["AccessKeyId"], "MINIO_ROOT_PASSWORD": KEY["SecretAccessKey"]}
    log = test.directory / "remote.log"
    command = [test.program, "server", test.directory / "remote", "--listen", "127.0.0.1", "--s3-port", str(S3_PORT)]
    with log.open("w") as output:
        subprocess.Popen(command, env=os.environ | root, stdout=output, stderr=output)
    test.wait_for("the remote", lambda: "is ready" in log.read_text())


def creates_a_cluster_with_a_role_and_a_proxy(test: Test) -> None:
    test.api.run("kubectl", "create", "namespace", "ika")
    test.api.run("kubectl", "create", "serviceaccount", "backups", "--namespace=ika")
    values = {"image": "ika:1", "csi": {"nodeSelector": {"kubernetes.io/hostname": "absent"}}}
    test.api.run("helm", "install", "ika", CHART, "--namespace=ika", "--values=-", text=json.dumps(values))
    test.device("node1")
    variables = {"HTTP_PROXY": serve(Proxy), "AWS_CONTAINER_CREDENTIALS_FULL_URI": serve(Role)}
    environment = [{"name": name, "value": value} for name, value in variables.items()]
    spec = {
        "monitors": {"count": 1},
        "managers": {"count": 1},
        "osds": {"memory": "256Mi", "nodes": test.nodes[:1]},
        "config": {"global": {"osd_pool_default_pg_num": "1", "osd_pool_default_size": "1"}},
    }
    foreign = {"remoteAccess": {"env": [{"name": "IKA_CONFIG", "value": "/"}]}}
    refused(lambda: test.create("IkaCluster", "ika", spec | foreign), "remoteAccess.env[0].name")
    test.create("IkaCluster", "ika", spec | {"remoteAccess": {"serviceAccountName": "backups", "env": environment}})
    test.wait_until_ready("ikaclusters/ika")


def runs_a_schedule_in_the_worker(test: Test) -> None:
    test.run_ika("osd", "pool", "create", "own", "1")
    test.run_ika("object", "--pool", "own", "put", "kept", "-", data=CONTENT)
    test.run_ika("remote", "add", "safe", "s3:http://remote.test/backups", "--passphrase-file", "-", data=b"horse\n")
    test.run_ika("backup", "schedule", "nightly", "safe", "all")
    worker = test.wait_for("the worker", lambda: test.kubelet.running("ika-job"))[0]
    assert worker.spec["serviceAccountName"] == "backups"
    result = test.wait_for("the end of a run", lambda: test.ika("job", "show", "nightly")["last_result"])
    assert result["is_success"], result
    test.wait_for("the status", lambda: test.ika("status").get("backup", {}).get("is_whole"))
    test.run_ika("object", "--pool", "own", "rm", "kept")
    test.run_ika("backup", "restore", "safe", "objects:own")
    assert test.run_ika("object", "--pool", "own", "get", "kept", "-") == CONTENT


if __name__ == "__main__":
    steps = [starts_the_remote, creates_a_cluster_with_a_role_and_a_proxy, runs_a_schedule_in_the_worker]
    lifecycle.run(lifecycle.start(*(Path(path).resolve() for path in sys.argv[1:])), steps)
