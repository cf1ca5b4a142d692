"""Alerts on real processes, with aiosmtpd as the mail server. Usage: alerts.py, in an empty directory.

The environment names the program IKA. All receivers are started here and listen on loopback.
"""

import base64
import email
import email.policy
import http.server
import json
import os
import pathlib
import select
import socket
import ssl
import threading
from types import SimpleNamespace

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult
from backups import CLEANUP, IKA, ask, free_port, ika, kill, refused, run, start, until

SECRET = "never-shown"
REQUESTS, MAILS, BROKEN = [], [], set()


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        name, body = self.path.split("/")[1], self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        is_broken = name in BROKEN
        if not is_broken:
            REQUESTS.append(SimpleNamespace(name=name, path=self.path, headers=self.headers, body=body))
        self.send_response(503 if is_broken else 200)
        self.end_headers()

    do_GET = do_POST

    def log_message(self, *_):
        pass


class Mailbox:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address == "gone@a.test":
            return "550 User unknown"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.strict)
        MAILS.append(SimpleNamespace(to=envelope.rcpt_tos, is_signed_in=session.authenticated, message=message))
        return "250 OK"


def start_receivers():
    """Returns the ports of HTTP, and of SMTP with STARTTLS, with TLS and without."""
    run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail -keyout key.pem -out ca.pem"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE".split())
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain("ca.pem", "key.pem")
    web = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=web.serve_forever, daemon=True).start()

    def authenticate(server, session, envelope, mechanism, given):
        return AuthResult(success=tuple(given) == (b"ada", SECRET.encode()), handled=False)
    ports = [web.server_port]
    for options in [dict(tls_context=tls, require_starttls=True, auth_required=True, authenticator=authenticate),
                    dict(ssl_context=tls, auth_require_tls=False, auth_exclude_mechanism=["PLAIN"], authenticator=authenticate),
                    {}]:
        ports.append(free_port())
        server = Controller(Mailbox(), "127.0.0.1", ports[-1], server_hostname="mail", ready_timeout=120, **options)
        server.start()
        CLEANUP.callback(server.stop)
    return ports


def received(name, text=""):
    return [request for request in REQUESTS if request.name == name and text in request.body]


def events(code, change):
    sent = [event for request in received("hook") for event in json.loads(request.body)["events"]]
    return [event for event in sent if (event["code"], event["change"]) == (code, change)]


def told(code, change, count=1):
    return until(f"{code} is reported as {change}", lambda: events(code, change)[count - 1:])[0]


def up(name, monitors):
    os.environ["IKA_CONFIG"] = os.path.abspath(f"{name}/ika.toml")
    CLEANUP.callback(ika, f"down --data {name}")
    ika(f"up --data {name} --mons {monitors} --osds 1 --osd-size 1G --mds 0 --detach")


def add_destinations(web, starttls, smtps, plain):
    ika("config set mgr log_level debug")
    login = "--user ada --password-file password"
    failing = {
        "wrong": (f"smtp://127.0.0.1:{starttls} --ca-file ca.pem --user ada --password-file passphrase", "credentials"),
        "untrusted": (f"smtps://127.0.0.1:{smtps}", "certificate"),
        "gone": (f"smtp+plain://127.0.0.1:{plain} --to other@a.test", "refuses gone@a.test"),
        "stripped": (f"smtp://127.0.0.1:{plain} {login}", "STARTTLS"),
    }
    for line in [f"hook {web}/hook/{SECRET}?a=b {login}", f"slack {web}/slack/{SECRET} --kind slack",
                 f"ntfy {web}/ntfy/{SECRET} --kind ntfy --password-file password",
                 f"mail smtp://127.0.0.1:{starttls} --ca-file ca.pem {login} --to ada@a.test,bob@a.test",
                 f"smtps smtps://127.0.0.1:{smtps} --ca-file ca.pem {login} --to smtps@a.test",
                 f"plain smtp+plain://127.0.0.1:{plain} --to plain@a.test",
                 *(f"{name} {options} --to {name}@a.test" for name, (options, _) in failing.items())]:
        ika(f"alert add {line} --delay 0")
    run(IKA, *"alert add ping - --kind ping --every 2s".split(), input=f"{web}/ping/{SECRET}\n")
    refused(f"alert add hook {web}", 4, "--replace")
    refused(f"alert add {web}/{SECRET} swapped", 2, "expected the name first")
    refused("alert test none", 3, "does not exist")
    ika("alert test hook")
    [test] = received("hook", '"test":true')
    assert test.path == f"/hook/{SECRET}?a=b"
    assert base64.b64decode(test.headers["Authorization"].split()[1]) == f"ada:{SECRET}".encode()
    for name, (_, cause) in failing.items():
        refused(f"alert test {name}", 7, cause)
        assert f"destination {name}: " in ika("health detail")
        ika(f"alert rm {name}")
    assert any(mail.to == ["other@a.test"] for mail in MAILS)


def pass_a_hung_destination():
    """The others get their pings while one attempt waits for its reply."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(120)
        ika(f"alert add hung http://127.0.0.1:{silent.getsockname()[1]}/ --kind ping")
        with silent.accept()[0] as connection, connection.makefile("rb") as request:
            while request.readline().strip():
                pass
            before = len(received("ping"))
            until("two more pings arrive", lambda: len(received("ping")) >= before + 2)
            assert not select.select([connection], [], [], 0)[0], "the attempt has ended"
            ika("alert rm hung")


def report_changes():
    ika("health mute OSDMAP_FLAGS --sticky")
    ika("osd set noout")
    BROKEN.add("slack")
    ika("down --data a --only mon.c")
    event = told("MON_DOWN", "raised")
    assert "mon.c" in event["detail"][0] and all(event[part] in ika("why MON_DOWN -f json") for part in ["cause", "remedy"]), event
    [ntfy] = until("ntfy is told", lambda: received("ntfy", "MON_DOWN raised"))
    assert "MON_DOWN raised" in ntfy.headers["Title"] and ntfy.headers["Authorization"] == f"Bearer {SECRET}"
    mails = until("three mails arrive", lambda: len(found := [it for it in MAILS if "MON_DOWN raised" in it.message["Subject"]]) == 3 and found)
    assert all(event["remedy"] in mail.message.get_content() and mail.message["Date"].datetime for mail in mails)
    assert sorted(mail.to for mail in mails if mail.is_signed_in) == [["ada@a.test", "bob@a.test"], ["smtps@a.test"]]

    until("health names the destination", lambda: "503 Service Unavailable" in ika("health detail"))
    shown = [ika(line) for line in ["alert ls", "alert ls -f json", "health detail", "log last 1000"]]
    logs = [path.read_text() for path in pathlib.Path("a").glob("log*/*")]
    for secret in SECRET, base64.b64encode(f"\0ada\0{SECRET}".encode()).decode():
        assert logs and not any(secret in text for text in shown + logs)
    ika("auth get-or-create client.reader mon 'allow rw' -o reader.keyring")
    refused("config-key get mgr/alerts/destination/hook --name client.reader --keyring reader.keyring", 5, "")
    BROKEN.clear()
    [slack] = until("the alert is repeated", lambda: received("slack", "MON_DOWN raised"))
    assert "Remedy: " in json.loads(slack.body)["text"]
    until("all destinations work", lambda: {row["state"] for row in ask("alert ls")} == {"working"})


def lose_the_quorum(standby):
    """The active manager loses the quorum, and a standby starts without one."""
    [copy] = until("the standby has the destinations", lambda: list(pathlib.Path("standby").glob("alerts-*.json")))
    assert copy.stat().st_mode & 0o777 == 0o600
    kill(standby)
    ika("down --data a --only mon.b")
    standby = start(*standby.args)
    assert told("MON_NO_QUORUM", "raised", 2)["severity"] == "HEALTH_ERR"
    assert not events("MON_DOWN", "cleared")
    ika("up --data a --detach")
    told("MON_NO_QUORUM", "cleared", 2)
    told("MON_DOWN", "cleared")
    assert len(events("MON_DOWN", "raised")) == 1 and not events("OSDMAP_FLAGS", "raised") and len(received("ping")) > 2
    kill(standby)


def rehearse_a_restore(web):
    ika("backup create ./repository all --passphrase-file passphrase")
    ika("down --data a")
    up("b", 1)
    REQUESTS.clear()
    ika(f"alert add own {web}/own --kind ping")
    [copy] = until("the manager has a destination", lambda: list(pathlib.Path("b").glob("mgr.*/alerts-*.json")))
    ika("backup restore ./repository all --passphrase-file passphrase")
    until("the manager has seen the restore", lambda: copy.read_text() == "{}")
    refused("alert test hook", 4, "ika backup resume")
    assert [row["state"] for row in ask("alert ls")] == ["paused"] * 8 and REQUESTS == received("own")
    ika("backup resume")
    until("the restored ping arrives", lambda: received("ping"))


def main():
    pathlib.Path("password").write_text(f"{SECRET}\n")
    pathlib.Path("passphrase").write_text("correct horse\n")
    port, *mail_ports = start_receivers()
    web = f"http://127.0.0.1:{port}"
    up("a", 3)
    ika("remote add safe repository --passphrase-file passphrase")
    standby = start(IKA, *"mgr run --config a/ika.toml --id standby --data standby --listen 127.0.0.1 --log standby.log".split())
    add_destinations(web, *mail_ports)
    pass_a_hung_destination()
    report_changes()
    # The same receiver does not get the open alerts again, but still their end.
    ika(f"alert add hook {web}/hook/{SECRET}?a=b --delay 0 --replace")
    ika("alert test hook")
    lose_the_quorum(standby)
    rehearse_a_restore(web)


if __name__ == "__main__":
    with CLEANUP:
        main()
