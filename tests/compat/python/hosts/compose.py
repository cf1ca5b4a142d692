"""The manual's Compose file for MinIO, on a Docker engine of the scenario's own.

IKA_IMAGE names the image's archive, and TOOLS a directory with `bin/minio` and `bin/mc`, from which the scenario builds
stand-ins for MinIO's images.
"""

import json
import os
import re
import subprocess
from pathlib import Path

from manual import markdown
from situations.checks import expect, until

from .applications import ROOT_PASSWORD, ROOT_USER, forget_variables, shell
from .failover import curl
from .site import say

S3 = "http://127.0.0.1:9000"
SET_UP = f"""
    mc alias set local http://minio:9000 {ROOT_USER} '{ROOT_PASSWORD}' && mc ready local &&
    mc mb --ignore-existing local/public local/private && mc anonymous set download local/public
"""


def block(language):
    """The guide's first block in a language."""
    return markdown.blocks("docs/operating/minio.md", language)[0][1]


def start_engine(site):
    """Returns the name of ika's image."""
    os.chdir(site.root)
    forget_variables("DOCKER_")
    Path("bin/docker").symlink_to("/usr/bin/docker")
    for name in "iptables", "ip6tables":
        Path("bin", name).symlink_to("/usr/sbin/xtables-legacy-multi")
    os.environ |= {"DOCKER_HOST": "unix:///run/docker.sock", "HOME": str(site.root), "COMPOSE_PROJECT_NAME": "app"}
    limits = {name: {"Name": name, "Soft": 4096, "Hard": 4096} for name in ("nofile", "nproc")}
    settings = {"data-root": f"{site.root}/docker", "deprecated-key-path": "/run/key.json", "default-ulimits": limits}
    Path("daemon.json").write_text(json.dumps(settings | {"log-level": "error", "oom-score-adjust": 0}))
    subprocess.Popen(["dockerd", "--config-file", "daemon.json"])
    until("the engine is ready", lambda: shell("docker info"), 60, 1)
    image = shell('docker load --input "$IKA_IMAGE"').split()[-1]
    for program in "minio", "mc":
        Path(program).mkdir()
        lines = [f"FROM {image}", "USER root", "HEALTHCHECK NONE", "COPY . /usr/bin/", f'ENTRYPOINT ["{program}"]']
        Path(f"{program}.dockerfile").write_text("\n".join([*lines, "ENV MINIO_UPDATE=off MINIO_CI_CD=1"]))
        shell(f'cp "$TOOLS"/bin/{{mc,{program}}} {program}; docker build -t minio/{program} -f {program}.dockerfile {program}')
    return image


def manual_file(image):
    convert = "/usr/bin/python3 -c 'import json, os, yaml; print(json.dumps(yaml.safe_load(os.environ[\"TEXT\"])))'"
    document = json.loads(shell(convert, TEXT=block("yaml")))
    expect(document["services"]["minio"]["image"] == image, f"the manual does not name the image {image}")
    document["services"]["set-up"] = {
        "image": "minio/mc",
        "depends_on": {"minio": {"condition": "service_healthy"}},
        "entrypoint": ["sh", "-c", SET_UP],
    }
    return document


def up(document, options=""):
    """Returns once the set-up container has succeeded, which waits for the health check."""
    Path("docker-compose.yml").write_text(json.dumps(document))
    try:
        shell(f"docker-compose up --detach {options}")
        expect(shell("docker wait $(docker-compose ps --quiet set-up)") == "0\n", "the set-up container has failed")
    except Exception:
        print(shell("docker-compose logs"))
        raise


def request(path, *options, key=f"{ROOT_USER}:{ROOT_PASSWORD}"):
    signing = ["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--user", key]
    return curl(*signing, "--max-time", "60", *options, f"{S3}/{path}")


def store(name):
    for bucket in "public", "private":
        request(f"{bucket}/{name}", "-XPUT", "--data-binary", f"content of {name}")


def check(*names):
    for name in names:
        expect(curl(f"{S3}/public/{name}") == request(f"private/{name}") == f"content of {name}", f"{name} differs")
        status = curl("--no-fail", "--output", "/dev/null", "--write-out", "%{http_code}", f"{S3}/private/{name}")
        expect(status == "403", f"an anonymous request for a private object got {status}")


def only_the_image_changes(site):
    document = manual_file(start_engine(site))
    service = document["services"]["minio"]
    up(document)
    store("first")
    expect("<script" in curl("--compressed", "http://127.0.0.1:9001/"), "the console's port has no dashboard")
    expect("HEALTH_" in shell("docker-compose exec -T minio ika status"), "no status in the container")
    say("kill")
    shell("docker-compose kill minio")
    up(document)
    check("first")

    say("another container, with a secret in a file and curl as its health check")
    Path("password").write_text(f"{service['environment'].pop('MINIO_ROOT_PASSWORD')}\n")
    document["secrets"] = {"password": {"file": "password"}}
    service["secrets"] = ["password"]
    service["environment"]["MINIO_ROOT_PASSWORD_FILE"] = "/run/secrets/password"
    service["healthcheck"]["test"] = ["CMD", "curl", "-f", "http://localhost:9000/minio/health/live"]
    shell("docker-compose down")
    up(document)
    check("first")

    say("a read-only root, no capabilities, and another user on a bind mount")
    shell("docker-compose down --volumes; install -d -o 1234 -g 1234 bound")
    service |= {"user": "1234:1234", "read_only": True, "cap_drop": ["ALL"], "volumes": ["./bound:/data"]}
    del service["healthcheck"]
    up(document)
    store("second")
    shell("docker-compose kill minio")
    up(document, "--force-recreate")
    check("second")
    shell("docker-compose down")


def the_data_moves(site):
    document = manual_file(start_engine(site))
    services = document["services"]
    new = services["minio"]
    services["minio"] = new | {"image": "minio/minio", "volumes": ["minio-data:/data"]}
    services["minio"]["healthcheck"] = new["healthcheck"] | {"test": ["CMD", "curl", "-f", f"{S3}/minio/health/live"]}
    document["volumes"]["minio-data"] = None
    up(document)
    store("before")
    mc = f"MC_HOST_local='http://{ROOT_USER}:{ROOT_PASSWORD}@127.0.0.1:9000' \"$TOOLS\"/bin/mc"
    shell(f"{mc} admin user add local app app-secret; {mc} admin policy attach local readwrite --user app")

    say("step 1")
    services["ika"] = {name: value for name, value in new.items() if name != "ports"}
    services["set-up"]["depends_on"]["ika"] = {"condition": "service_healthy"}
    up(document)
    say("step 2")
    # Debian's Compose is a program of its own.
    script = block("sh").replace("docker compose", "docker-compose")
    print(shell(script))
    store("during")
    say("step 3")
    shell(re.sub(r"(?m)^migrate( --dry-run)?$", "", script) + "migrate --cut-over")
    say("step 4")
    shell("docker-compose down")
    del services["ika"], services["set-up"]["depends_on"]["ika"]
    services["minio"] = new
    services["set-up"]["entrypoint"] = ["true"]
    up(document)
    check("before", "during")
    expect(request("private/during", key="app:app-secret") == "content of during", "the application's key fails")
    expect(re.search(r"(?m)^app ", shell("docker-compose exec -T minio ika s3 key ls")), "the key is not listed")
    shell("docker-compose down")
