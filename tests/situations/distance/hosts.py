"""Three storage hosts with the default roles, and one host for clients."""

from ..checks import until
from ..services.s3 import PORT
from ..shapes import Shape
from .s3 import Endpoint


class ThreeHosts(Shape):
    roles = {"site": "mon,s3", "second": "mon,s3", "third": "mon,s3", "client": ""}

    def set_up_recovery(self) -> None:
        """The defaults are measured."""

    def start(self, mds_session_timeout: int = 0) -> None:
        self.osd_hosts = self.with_role("s3")
        self.found(self.disk(self.site))
        for host in self.osd_hosts[1:]:
            self.enter(host, self.disk(host))
        self.finish("host")
        until(
            "all pools have three replicas", lambda: {pool["size"] for pool in self.json("osd pool ls detail")} == {3}
        )
        self.wait_until_clean()

    def endpoint(self, number: int = 0) -> Endpoint:
        """The gateway of a storage host."""
        keys = self.json("s3 env")
        address = f"{self.osd_hosts[number].address}:{PORT}"
        return Endpoint(address, keys["AWS_ACCESS_KEY_ID"], keys["AWS_SECRET_ACCESS_KEY"])
