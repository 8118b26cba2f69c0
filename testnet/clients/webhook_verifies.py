#!/usr/bin/env python3
"""The Standard Webhooks library verifies a hub's calls, with the key that the hub recommends and with a plain one."""

import base64
import re
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from harness import hubs, program
from standardwebhooks import Webhook, WebhookVerificationError

PLAIN_KEY = "0123456789abcdef" * 4
secrets: dict[str, str] = {}


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        try:
            Webhook(secrets[self.path]).verify(body, dict(self.headers))
            self.send_response(204)
        except WebhookVerificationError:
            self.send_response(401)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def main() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()

    def channel(name: str) -> str:
        return f'[[notify]]\nname = "{name}"\nurl = "http://127.0.0.1:{server.server_port}/{name}"\nnetworks = ["127.0.0.1"]\n'

    with hubs() as (hub, _, folder):
        (folder / "keyless.toml").write_text(f"{hub.config.read_text()}\n{channel('keyless')}")
        check = [program("cresset"), "--config", folder / "keyless.toml", "hub", "config", "check"]
        refusal = subprocess.run(check, capture_output=True, text=True, check=False).stderr
        hint = re.search(r"generate a signing key with `(echo [^`]+)`", refusal)
        assert hint, refusal
        recommended = subprocess.run(["sh", "-c", hint[1]], capture_output=True, text=True, check=True).stdout
        converted = "whsec_" + base64.b64encode(PLAIN_KEY.encode()).decode()
        keys = {"recommended": (recommended, recommended.strip()), "plain": (PLAIN_KEY, converted), "wrong": (recommended, converted)}
        for name, (at_hub, at_receiver) in keys.items():
            (folder / name).write_text(at_hub)
            secrets[f"/{name}"] = at_receiver
        hub.act("stop")
        hub.act("configure", "".join(f'{channel(name)}key_file = "{folder / name}"\n' for name in keys))
        hub.act("start")
        errors = {name: hub.run("connector", "notify", "test", name, codes=None)["target"]["error"] for name in keys}
        assert errors == {"recommended": None, "plain": None, "wrong": "the webhook responds with 401 Unauthorized"}, errors
    print("the Standard Webhooks library verifies the hub's calls")


if __name__ == "__main__":
    main()
