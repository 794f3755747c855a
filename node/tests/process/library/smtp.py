"""Runs the SMTP server aiosmtpd, which demands STARTTLS and a login. A second port demands neither.

It refuses the recipient gone@ always, and busy@ once. Each message becomes a line of JSON in a file, as a mail program reads it.

Usage: smtp.py PORT PLAIN_PORT CERTIFICATE KEY PASSWORD FILE
"""

import asyncio
import email.policy
import json
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

port, plain_port, certificate, key, password, file = sys.argv[1:]


def keep(message):
    with open(file, "a") as lines:
        print(json.dumps(message), file=lines)


busy = ["450 try again"]


class Mailbox:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("gone@"):
            return '550 no "such" user'
        if address.startswith("busy@") and busy:
            return busy.pop()
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        headers = {name: str(value) for name, value in message.items()}
        read = {"from": envelope.mail_from, "to": envelope.rcpt_tos, "headers": headers, "text": message.get_content()}
        keep(read)
        return "250 OK"


def check(server, session, envelope, mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"ann", password.encode()), handled=False)


async def main():
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(certificate, key)
    strict = {"tls_context": tls, "require_starttls": True, "auth_required": True, "authenticator": check}
    loop = asyncio.get_running_loop()
    await loop.create_server(lambda: SMTP(Mailbox(), hostname="localhost"), "127.0.0.1", int(plain_port))
    server = await loop.create_server(lambda: SMTP(Mailbox(), hostname="localhost", **strict), "127.0.0.1", int(port))
    await server.serve_forever()


asyncio.run(main())
