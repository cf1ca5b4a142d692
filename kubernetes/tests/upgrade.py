"""Upgrades an installation of an earlier chart, with its resources and volumes, on a real control plane. Needs root.

Usage: upgrade.py IKA IKA_OPERATOR TOOLS EARLIER_IKA EARLIER_OPERATOR EARLIER_CHART
"""

import json
import sys
from pathlib import Path

import lifecycle
from lifecycle import CHART, CONTENT
from sidecars import CLAIMS, STORAGE, Sidecars

RESOURCES = ["ikaclusters/ika", "ikapools/blocks", "ikafilesystems/home", "ikaobjectstores/store", "ikabuckets/photos"]
CLASSES = {"block": {"pool": "blocks"}, "file": {"fsName": "home"}}


def volumes(test):
    specs = [volume["spec"] for volume in test.api.get("/api/v1/persistentvolumes")["items"]]
    return {spec["storageClassName"]: spec for spec in specs}


def installs_the_earlier_chart(test):
    classes = {name: {"driver": name, "parameters": parameters} for name, parameters in CLASSES.items()}
    values = {"image": "ika:0", "csi": {"enabled": True, "nodeSelector": {"absent": "true"}, "storageClasses": classes}}
    test.api.run("helm", "install", "ika", test.chart, "--create-namespace", "--values=-", text=json.dumps(values))
    for node in test.nodes:
        test.device(node["name"])
    test.create("IkaCluster", "ika", lifecycle.cluster_spec(test) | {"monitors": {"count": 1}})
    test.create("IkaPool", "blocks", {"cluster": "ika"})
    test.create("IkaFileSystem", "home", {"cluster": "ika", "metadataServers": {"count": 1}})
    test.create("IkaObjectStore", "store", {"cluster": "ika", "gateways": {"count": 1}})
    test.create("IkaBucket", "photos", {"cluster": "ika"})
    test.wait_until_ready(*RESOURCES)
    test.run_ika("object", "--pool", "blocks", "put", "kept", "-", data=CONTENT)
    test.s3("PUT", "kept", CONTENT)
    test.sidecars = Sidecars(test.kubelet)
    for name in CLASSES:
        spec = {
            "storageClassName": name,
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        test.sidecars.provision(test.api.request("POST", CLAIMS, {"metadata": {"name": name}, "spec": spec}))


def upgrades_the_chart_and_the_daemons(test):
    test.api.run("kubectl", "apply", "--server-side", "--force-conflicts", "--filename", CHART / "crds")
    upgrade = ["helm", "upgrade", "ika", CHART, "--set=image=ika:1"]
    assert "not fenced" in test.api.run(*upgrade, "--reuse-values").stdout
    test.api.run("kubectl", "delete", "csidriver", "file.csi.ika.io")
    test.api.run(*upgrade, "--reset-then-reuse-values")
    test.wait_for("the narrower key", lambda: b"namespace=csi" in test.run_ika("auth", "get", "client.csi"))
    test.run_as_node("df").check_returncode()
    assert test.api.get(f"{STORAGE}/csidrivers/file.csi.ika.io")["spec"]["attachRequired"]
    test.wait_for("the new daemons", lambda: test.status()["image"] == "ika:1")
    test.wait_for("the new services", lambda: {pod.image for pod in test.kubelet.running("")} == {"ika:1"})
    test.wait_until_ready(*RESOURCES)


def keeps_the_data_and_the_volumes(test):
    test.check_data()
    test.wait_for("the keys of all daemons", lambda: not test.ika("auth", "status")["without_key"])
    test.run_ika("auth", "require-daemon-keys")
    test.check_data()
    for spec in volumes(test).values():
        test.sidecars.attach_and_detach(spec)
    test.run_as_node("image", "info", volumes(test)["block"]["csi"]["volumeHandle"]).check_returncode()
    assert b"lacks the capability" in test.run_as_node("object", "--pool", ".s3.meta", "get", "users", "-").stderr


STEPS = [installs_the_earlier_chart, upgrades_the_chart_and_the_daemons, keeps_the_data_and_the_volumes]

if __name__ == "__main__":
    *current, ika, operator, chart = (Path(path).resolve() for path in sys.argv[1:])
    test = lifecycle.start(*current)
    test.chart = chart
    test.add_image("ika:0", ika, operator)
    lifecycle.run(test, STEPS)
