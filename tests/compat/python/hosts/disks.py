"""SMART data, from a stand-in for smartctl that prints a report in its JSON format."""

import json

from situations.checks import expect, until

REPORT = {
    "json_format_version": [1, 0],
    "smartctl": {"version": [7, 3], "exit_status": 8},
    "device": {"type": "sat", "protocol": "ATA"},
    "smart_status": {"passed": False},
    "ata_smart_attributes": {
        "revision": 16,
        "table": [
            {"id": 9, "name": "Power_On_Hours", "when_failed": "", "raw": {"value": 51000, "string": "51000"}},
            {"id": 197, "name": "Current_Pending_Sector", "when_failed": "", "raw": {"value": 8, "string": "8"}},
        ],
    },
}


def smart(site):
    host, failing, virtual = site.add_host(), site.add_disk(), site.add_disk()
    smartctl = site.root / "bin/smartctl"
    smartctl.write_text(
        f"""#!/bin/bash
        if [[ ${{*: -1}} == {failing} ]]; then echo '{json.dumps(REPORT)}'; exit 8; fi
        echo '{{"smartctl": {{"exit_status": 1}}}}'; exit 1
        """
    )
    smartctl.chmod(0o755)
    host.run(f"ika init --listen {host.address} --role mon,mgr --device {failing} --device {virtual}")

    [detail] = until("health names the disk", lambda: host.checks().get("DEVICE_HEALTH"))["detail"]
    expect(detail["message"] == f"{failing} on host {host} (osd.0): failing: 8 pending sectors", str(detail))
    verdicts = [{"state": "failing", "cause": "8 pending sectors"}, None]
    listed = [device.get("smart") for device in host.ika("device ls") if device["osd"] is not None]
    expect(listed == verdicts, f"`ika device ls` shows {listed}")
    listed = [row.get("smart") for row in json.loads(host.run("ika disk ls --format json"))]
    expect(listed == verdicts, f"`ika disk ls` shows {listed}")
    host.run("ika device ls | grep 'failing: 8 pending'; ika disk ls | grep 'SMART failing: 8 pending'")
