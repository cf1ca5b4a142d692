"""Follows the cluster's health, which must not be HEALTH_OK while a service cannot serve."""

import json
import threading
import time
from typing import Any

from .checks import PATIENCE, expect, until
from .cluster import Cluster
from .workload import Workload


class Health:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def checks(self) -> dict[str, str]:
        """The messages of each failing check. A command that gets no reply counts as a check."""
        # A new client waits 5 s for a monitor that is frozen or cut off, before it tries the next.
        result = self._cluster.attempt("health detail --format json --timeout 12")
        if result.returncode:
            return {"NO_REPLY": result.stderr}
        report = json.loads(result.stdout)
        expect((report["status"] == "HEALTH_OK") == (not report["checks"]), f"health contradicts itself: {report}")
        messages: Any = lambda check: [line["message"] for line in [check["summary"], *check["detail"]]]
        return {code: "; ".join(messages(check)) for code, check in report["checks"].items()}

    def wait_for(self, code: str, *words: str, seconds: float = PATIENCE) -> None:
        """Waits until the check fails, and its messages have all these words."""

        def is_raised() -> bool:
            checks = self.checks()
            expect(code in checks and all(word in checks[code] for word in words), f"health has {checks}")
            return True

        until(f"health reports {' '.join([code, *words])}", is_raised, seconds)

    def wait_until_ok(self) -> None:
        def is_ok() -> bool:
            checks = self.checks()
            expect(not checks, "; ".join(f"{code}: {text[:300]}" for code, text in checks.items()))
            return True

        until("health is HEALTH_OK", is_ok)

    def watch(self, workloads: list[Workload], grace: float) -> None:
        """Fails each workload that cannot write for `grace` seconds of uninterrupted HEALTH_OK."""

        def run() -> None:
            ok_since = time.monotonic()
            while True:
                time.sleep(2)
                now = time.monotonic()
                stalled = [workload for workload in workloads if workload.stalled_for() > 5]
                if not stalled or self.checks():
                    ok_since = time.monotonic()
                for workload in stalled:
                    if min(now - ok_since, workload.stalled_for()) > grace:
                        workload.fail(f"no write for {grace:.0f} s, and health was HEALTH_OK all that time")

        threading.Thread(target=run, name="health", daemon=True).start()
