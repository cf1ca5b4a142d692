"""Real applications on `ika server`, each with a key for its own bucket, and behind the manual's reverse proxies."""

import hashlib
import io
import json
import os
import re
import subprocess
import tarfile
from pathlib import Path

from manual import markdown
from situations.checks import expect, until

from .failover import curl
from .site import say

ROOT_USER, ROOT_PASSWORD = "admin", "a long secret"
DASHBOARD = "http://127.0.0.1:8080"


def shell(script, **variables):
    """Returns the standard output of a script, which must succeed."""
    words = ["bash", "-o", "pipefail", "-ec", script]
    done = subprocess.run(words, env=os.environ | variables, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    expect(done.returncode == 0, f"`{script}` failed ({done.returncode}): {done.stdout}{done.stderr}")
    return done.stdout


def forget_variables(prefix):
    """Removes the machine's settings for a program, and its proxies."""
    for name in [name for name in os.environ if name.startswith(prefix) or name.lower().endswith("_proxy")]:
        del os.environ[name]


def blocks(language):
    return [text for _, text in markdown.blocks("docs/operating/https.md", language)]


class Server:
    def __init__(self, site, *buckets):
        self.root, self.data, self._buckets = site.root, site.root / "server/data", ",".join(buckets)
        os.environ["IKA_CONFIG"] = str(self.data / "ika.toml")
        forget_variables("AWS_")
        self.start()

    def start(self):
        variables = {"IKA_ROOT_USER": ROOT_USER, "IKA_ROOT_PASSWORD": ROOT_PASSWORD, "IKA_BUCKETS": self._buckets}
        self._process = subprocess.Popen(["ika", "server", self.data, "--listen", "127.0.0.1"], env=os.environ | variables)
        until("the server is ready", lambda: [shell("ika health --probe --timeout 5")], interval=1)

    def restart(self):
        self._process.terminate()
        self._process.wait()
        self.start()

    def key(self, bucket):
        return dict(line.split("=", 1) for line in shell(f"ika s3 key create --bucket {bucket}").splitlines())


def image_archive(path, layer_bytes):
    """Writes an image for `docker load` with one layer, and returns the layer's digest."""

    def archive(files):
        with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as tar:
            for name, content in files.items():
                member = tarfile.TarInfo(name)
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))
        return buffer.getvalue()

    layer = archive({"payload": os.urandom(layer_bytes)})
    digest = hashlib.sha256(layer).hexdigest()
    config = {"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}"]}}
    manifest = [{"Config": "config.json", "Layers": ["layer.tar"]}]
    documents = {"config.json": config, "manifest.json": manifest}
    path.write_bytes(archive({"layer.tar": layer} | {name: json.dumps(value).encode() for name, value in documents.items()}))
    return digest


def registry(site):
    server = Server(site, "registry")
    key = server.key("registry")
    storage = {
        "accesskey": key["AWS_ACCESS_KEY_ID"],
        "secretkey": key["AWS_SECRET_ACCESS_KEY"],
        "region": key["AWS_DEFAULT_REGION"],
        "regionendpoint": key["AWS_ENDPOINT_URL"],
        "bucket": "registry",
        "secure": False,
    }
    settings = {"storage": {"s3": storage, "delete": {"enabled": True}}, "http": {"addr": "127.0.0.1:5000"}}
    os.chdir(site.root)
    Path("registry.yml").write_text(json.dumps({"version": "0.1", "log": {"level": "error", "accesslog": {"disabled": True}}, **settings}))
    subprocess.Popen(["docker-registry", "serve", "registry.yml"], stdout=subprocess.DEVNULL)
    until("the registry is ready", lambda: curl("http://127.0.0.1:5000/v2/"))
    skopeo = "skopeo --insecure-policy"
    # The large layer needs a multipart upload, and the registry moves it with a multipart copy.
    layers = {name: image_archive(Path(f"{name}.tar"), size) for name, size in {"large": 40 << 20, "old": 999}.items()}
    for name in layers:
        shell(f"{skopeo} copy --dest-tls-verify=false docker-archive:{name}.tar docker://127.0.0.1:5000/{name}:1")
    say("pushed")
    server.restart()
    expect(json.loads(curl("http://127.0.0.1:5000/v2/_catalog"))["repositories"] == [*layers], "the catalog differs")
    shell(f"{skopeo} delete --tls-verify=false docker://127.0.0.1:5000/old:1")
    collected = shell("docker-registry garbage-collect registry.yml")
    expect("3 blobs and 0 manifests eligible for deletion" in collected, collected)
    expect(" 0 blobs and" in shell("docker-registry garbage-collect registry.yml"), "the garbage is still there")
    shell(f"{skopeo} copy --src-tls-verify=false --dest-decompress docker://127.0.0.1:5000/large:1 dir:pulled")
    expect(hashlib.sha256(Path("pulled", layers["large"]).read_bytes()).hexdigest() == layers["large"], "the layer differs")


def behind_proxy(server, start):
    """Follows the guide, with the scenario's own certificate, and returns the certificate's path."""
    directory = server.root / "etc-ika"
    directory.mkdir()
    (server.root / "hosts").write_text("127.0.0.1 localhost s3.example.com ika.example.com\n")
    shell(f"mount --bind {directory} /etc/ika; mount --bind {server.root}/hosts /etc/hosts")
    shell("""openssl req -x509 -newkey rsa:2048 -nodes -days 2 -keyout /etc/ika/tls.key -out /etc/ika/tls.crt \
        -subj /CN=s3.example.com -addext subjectAltName=DNS:s3.example.com,DNS:ika.example.com""")
    commands = re.findall(r"(?m)^\$ (ika host options .*)$", "".join(blocks("console")))
    expect(len(commands) == 2, f"the guide has the commands {commands}")
    for command in commands:
        shell(command.replace("/srv/ika", str(server.data)))
    start(server.root)
    trust = ["--cacert", "/etc/ika/tls.crt"]
    until("the proxy reaches the gateway", lambda: curl(*trust, "https://s3.example.com/-/health"))
    login = ["--json", json.dumps({"user": ROOT_USER, "password": ROOT_PASSWORD}), "https://ika.example.com/api/login"]
    until("the dashboard sets a secure cookie", lambda: "Secure" in curl(*trust, "--include", *login), interval=2)
    return "/etc/ika/tls.crt"


def start_nginx(root):
    temporary = "".join(f"{kind}_temp_path {root}/{kind};" for kind in "client_body proxy fastcgi uwsgi scgi".split())
    settings = f"daemon off; pid {root}/nginx.pid; events {{}} http {{ access_log off; {temporary} {blocks('nginx')[0]} }}"
    (root / "nginx.conf").write_text(settings)
    subprocess.Popen(["nginx", "-e", "stderr", "-c", root / "nginx.conf"])


def start_caddy(root):
    (root / "Caddyfile").write_text(blocks("text")[0])
    variables = {"HOME": str(root), "XDG_CONFIG_HOME": str(root), "XDG_DATA_HOME": str(root)}
    subprocess.Popen(["caddy", "run", "--config", root / "Caddyfile"], env=os.environ | variables)


def postgresql(site, start_proxy):
    """pgBackRest accepts only HTTPS. Rows that follow the backup come back from the archived WAL."""
    server = Server(site, "backups")
    certificate = behind_proxy(server, start_proxy)
    key = server.key("backups")
    expect(key["AWS_ENDPOINT_URL"] == "https://s3.example.com", key["AWS_ENDPOINT_URL"])
    home = Path("/run/database")
    shell(f"install -d -o nobody {home}")
    options = {
        "repo1-type": "s3",
        "repo1-path": "/repository",
        "repo1-s3-bucket": "backups",
        "repo1-s3-endpoint": "s3.example.com",
        "repo1-s3-region": key["AWS_DEFAULT_REGION"],
        "repo1-s3-uri-style": "path",
        "repo1-s3-key": key["AWS_ACCESS_KEY_ID"],
        "repo1-s3-key-secret": key["AWS_SECRET_ACCESS_KEY"],
        "repo1-storage-ca-file": certificate,
        "repo1-retention-full": "1",
        "pg1-path": f"{home}/data",
        "pg1-socket-path": home,
        "stanza": "main",
        "start-fast": "y",
        "compress-type": "none",
        "process-max": "4",
        "lock-path": home,
        "log-level-file": "off",
    }
    variables = {f"PGBACKREST_{name.upper().replace('-', '_')}": str(value) for name, value in options.items()}
    variables |= {"PGDATA": f"{home}/data", "PGHOST": str(home), "PGDATABASE": "postgres", "HOME": str(home)}
    variables |= {"PATH": "/usr/lib/postgresql/15/bin:/usr/lib/postgresql/17/bin:/usr/bin", "LC_ALL": "C"}

    def run(script):
        become = "setpriv --reuid nobody --regid nogroup --clear-groups"
        return shell(f'cd {home}; {become} bash -ec "$SCRIPT"', SCRIPT=script, **variables)

    start = "pg_ctl --wait --timeout 300 --log log start"
    digest = """psql -Atc "select count(*), md5(string_agg(body, '' order by id)) from rows" """
    insert = """psql -c "insert into rows (body) select repeat(md5(random()::text), 8) from generate_series(1, 60000)" """
    run(f"""initdb --no-sync
        printf '%s\\n' "unix_socket_directories = '{home}'" "listen_addresses = ''" 'archive_mode = on' \
            "archive_command = 'pgbackrest archive-push %p'" >>data/postgresql.conf
        {start}; pgbackrest stanza-create; psql -c 'create table rows (id serial, body text)'""")
    # The second full backup expires the first.
    for kind in "full", "full", "incr":
        run(f"{insert}; pgbackrest backup --type {kind}")
        say(f"{kind} backup")
    run(f"{insert}; pgbackrest check")
    stored = run(digest)
    expect(stored.startswith("240000|"), stored)
    run("pg_ctl --wait --mode immediate stop; rm -r data")
    server.restart()
    backups = json.loads(run("pgbackrest info --output json"))[0]["backup"]
    expect([backup["type"] for backup in backups] == ["full", "incr"], f"the backups are {backups}")
    run(f"pgbackrest restore; {start}")
    until("the recovery has ended", lambda: run("psql -Atc 'select pg_is_in_recovery()'") == "f\n", interval=1)
    expect(run(digest) == stored, "the restored rows differ")


def identity_provider(site):
    Server(site)
    script = Path(__file__).resolve().parents[2] / "javascript/provider.cjs"
    provider = subprocess.Popen(["node", script, "3000", f"{DASHBOARD}/api/oidc/callback"], stdout=subprocess.PIPE, text=True)
    expect("ready\n" in provider.stdout, "the provider did not start")

    def browse(jar, path, *options):
        return curl("--location", "--cookie", site.root / jar, "--cookie-jar", site.root / jar, *options, DASHBOARD + path)

    login = json.dumps({"user": ROOT_USER, "password": ROOT_PASSWORD})
    until("root has signed in", lambda: browse("root", "/api/login", "--json", login), interval=2)
    rows = [("keycloak", "realm_access.roles", "admin"), ("userinfo", "groups", "read-only"), ("userinfo", "other", None)]
    for client, claim, role in rows:
        settings = {"issuer": "http://127.0.0.1:3000", "client_id": client, "client_secret": "a secret+of:the client"}
        settings |= {"roles_claim": claim, "admin_values": "ops", "read_only_values": "dev"}
        browse("root", "/api/v1/oidc", "-H", "X-Requested-With: test", "--json", json.dumps(settings))
        browse(claim, "/api/oidc/login")
        session = json.loads(browse(claim, "/api/session"))
        expect(session.get("role") == role, f"with the client {client} and the claim {claim}, the session is {session}")
