"""An SMTP server on loopback (aiosmtpd) that appends each message to `inbox.jsonl`, decoded by Python's own parser.

usage: smtp_server.py PORT starttls|tls|none    in a directory with server.pem, server.key and password

It prints its port once it listens, and ends when its standard input closes. It has no mailbox named `unknown`.
If there is a clients.pem, it demands a client certificate from that authority. It accepts the file `token` for XOAUTH2.
It offers SMTPUTF8 if there is a file `smtputf8`, and answers MAIL with 421 while there is a file `busy`.
It stores a mail to `slow` and answers once there is a file `scanned`; it stores one to `mute` and hangs up.
"""

import asyncio
import base64
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult


class Handler:
    async def auth_XOAUTH2(self, _server: Any, arguments: list[str]) -> Any:
        expected = b"user=hub\x01auth=Bearer " + Path("token").read_bytes() + b"\x01\x01"
        return AuthResult(success=base64.b64decode(arguments[1]) == expected, handled=False)

    async def handle_MAIL(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        if Path("busy").exists():
            return "421 4.4.2 too many messages"
        envelope.mail_from = address
        return "250 OK"

    async def handle_RCPT(self, _server: Any, _session: Any, envelope: Any, address: str, _options: Any) -> str:
        if address.startswith("unknown@"):
            return "550 5.1.1 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server: Any, session: Any, envelope: Any) -> str:
        message = email.message_from_bytes(envelope.original_content, policy=email.policy.default)
        record = {
            "to": envelope.rcpt_tos,
            "authenticated": bool(session.authenticated),
            "headers": {name.lower(): str(value) for name, value in message.items()},
            "body": message.get_content().replace("\r\n", "\n"),
        }
        store(record)
        while envelope.rcpt_tos[0].startswith("slow@") and not Path("scanned").exists():
            await asyncio.sleep(0.05)
        if envelope.rcpt_tos[0].startswith("mute@"):
            server.transport.abort()
        return "250 OK"


def store(record: dict[str, Any]) -> None:
    with Path("inbox.jsonl").open("a") as inbox:
        inbox.write(json.dumps(record) + "\n")


def authenticate(_server: Any, _session: Any, _envelope: Any, _mechanism: str, login: Any) -> Any:
    return AuthResult(success=(login.login, login.password) == (b"hub", Path("password").read_bytes()), handled=False)


async def serve(port: int, security: str) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("server.pem", "server.key")
    if Path("clients.pem").exists():
        tls.load_verify_locations("clients.pem")
        tls.verify_mode = ssl.CERT_REQUIRED

    def session() -> Any:
        return SMTP(
            Handler(),
            hostname="mail.example",
            enable_SMTPUTF8=Path("smtputf8").exists(),
            tls_context=tls if security == "starttls" else None,
            require_starttls=security == "starttls",
            authenticator=authenticate,
            auth_require_tls=security == "starttls",
        )

    loop = asyncio.get_running_loop()
    await loop.create_server(session, "127.0.0.1", port, ssl=tls if security == "tls" else None)
    print("listening", flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


asyncio.run(serve(int(sys.argv[1]), sys.argv[2]))
