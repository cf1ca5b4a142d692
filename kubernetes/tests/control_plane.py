"""A real Kubernetes control plane on loopback: etcd, the API server, the controller manager and the scheduler."""

import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.error
import urllib.request

# All of 10.0.0.0/8 is local in the test's network namespace.
HOST, PORT = "10.0.0.254", 6443
SERVER = f"https://{HOST}:{PORT}"
# Without the node lifecycle controller, nodes need no heartbeats.
CONTROLLERS = "deployment,replicaset,statefulset,daemonset,disruption,garbagecollector,serviceaccount," + (
    "root-ca-cert-publisher,persistentvolume-binder,pvc-protection,pv-protection,endpointslice,attachdetach,resourcequota"
)


class ApiError(Exception):
    def __init__(self, code, message):
        super().__init__(f"{code}: {message}")
        self.code = code


def wait_for(what, condition, seconds=420):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out after {seconds} s waiting for {what}"
        time.sleep(0.5)
    return result


class ControlPlane:
    def __init__(self, tools, directory):
        self.tools, self.directory = tools, directory
        self.token = secrets.token_hex(16)
        self.kubeconfig = directory / "kubeconfig"
        self.tls = ssl.create_default_context()
        self.tls.check_hostname, self.tls.verify_mode = False, ssl.CERT_NONE
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "ika"}}],
        }
        self.kubeconfig.write_text(json.dumps(config))
        (directory / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", directory / "sa.key", "2048"], check=True, capture_output=True)
        etcd = "http://127.0.0.1:2379"
        self.start("etcd", f"--data-dir=etcd --listen-client-urls={etcd} --advertise-client-urls={etcd}")
        self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd} --bind-address={HOST} --advertise-address={HOST} --secure-port={PORT} "
            "--endpoint-reconciler-type=none --cert-dir=certs --token-auth-file=tokens.csv --allow-privileged "
            "--authorization-mode=RBAC --service-cluster-ip-range=10.96.0.0/24 --service-account-issuer=test "
            "--service-account-key-file=sa.key --service-account-signing-key-file=sa.key "
            "--disable-admission-plugins=TaintNodesByCondition --kubelet-preferred-address-types=InternalIP",
        )
        wait_for("the API server", self.is_ready)
        client = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false"
        self.start(
            "kube-controller-manager",
            f"{client} --controllers={CONTROLLERS} --root-ca-file=certs/apiserver.crt --flex-volume-plugin-dir=flex",
        )
        self.start("kube-scheduler", client)

    def start(self, program, arguments):
        with open(self.directory / f"{program}.log", "w") as log:
            subprocess.Popen([self.tools / program, *arguments.split()], cwd=self.directory, stdout=log, stderr=log)

    def is_ready(self):
        try:
            return self.request("GET", "/api/v1/namespaces/default") and self.request("GET", "/readyz") == "ok"
        except (OSError, ApiError):
            return False

    def request(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=90) as reply:
                return json.load(reply) if "json" in reply.headers["Content-Type"] else reply.read().decode()
        except urllib.error.HTTPError as error:
            raise ApiError(error.code, error.read().decode()) from None

    def get(self, path):
        """The object, or None if it does not exist."""
        try:
            return self.request("GET", path)
        except ApiError as error:
            if error.code != 404:
                raise

    def run(self, program, *arguments, text=None, check=True):
        """Runs kubectl or helm as the administrator."""
        environment = {"KUBECONFIG": self.kubeconfig, "HOME": self.directory, "PATH": os.environ["PATH"]}
        command = [self.tools / program, *arguments]
        done = subprocess.run(command, input=text, env=environment, capture_output=True, text=True)
        assert not check or done.returncode == 0, f"{program} {arguments} failed: {done.stderr}"
        return done
