"""Reads messages of NATS JetStream by their numbers. Takes the input of a poll on stdin, and prints its output.

It uses no consumer and acknowledges nothing, so the cursor is the only record of what has been read.
"""

import base64
import json
import os
import secrets
import socket
import ssl
import sys
from urllib.parse import urlsplit

NO_MESSAGE = 10037
# The output of a step has a limit. A larger message starts its run without `data`.
MESSAGE_BYTES_MAX = 256 * 1024
BATCH_BYTES = 256 * 1024


class Connection:
    """Requests and answers in the text protocol of NATS."""

    def __init__(self, server):
        address = urlsplit(server)
        self.socket = socket.create_connection((address.hostname, address.port or 4222), timeout=30)
        greeting = json.loads(self.socket.makefile("rb").readline().removeprefix(b"INFO "))
        if address.scheme == "tls" or greeting.get("tls_required"):
            self.socket = ssl.create_default_context().wrap_socket(self.socket, server_hostname=address.hostname)
        self.lines = self.socket.makefile("rb")
        self.inbox = f"_INBOX.{secrets.token_hex(12)}"
        login = {"user": os.getenv("NATS_USER"), "pass": os.getenv("NATS_PASSWORD"), "auth_token": os.getenv("NATS_TOKEN")}
        self.send(f"CONNECT {json.dumps({'verbose': False, **login})}\r\nSUB {self.inbox} 1")

    def send(self, text):
        self.socket.sendall(f"{text}\r\n".encode())

    def ask(self, subject, request):
        body = json.dumps(request)
        self.send(f"PUB {subject} {self.inbox} {len(body)}\r\n{body}")
        for line in self.lines:
            if line.startswith(b"MSG "):
                answer = json.loads(self.lines.read(int(line.split()[-1]) + 2))
                if "error" in answer and answer["error"].get("err_code") != NO_MESSAGE:
                    sys.exit(f"{subject}: {answer['error']['description']}")
                return answer
            if line.startswith(b"-ERR"):
                sys.exit(line.decode().strip())
            if line.startswith(b"PING"):
                self.send("PONG")
        sys.exit("the server has closed the connection")


def event_of(message):
    data = message.get("data", "")
    size = len(base64.b64decode(data))
    event = {"subject": message["subject"], "sequence": message["seq"], "time": message["time"], "bytes": size}
    return {**event, "data": data} if size <= MESSAGE_BYTES_MAX else event


def moment(time):
    """Make a time comparable. NATS writes them in UTC, without the zeros at the end."""
    seconds, _, fraction = time.removesuffix("Z").partition(".")
    return seconds, fraction.ljust(9, "0")


def is_made_anew(state, cursor):
    """Tell whether the stream counts from 1 again. `created` can't tell alone, because a restart after an update changes it, too."""
    if state["last_seq"] < cursor["next"] - 1 or "time" not in cursor:
        return True
    # In a new stream, all messages are later than the last one that was read. If that holds in the old one, it has only unread ones.
    return state["messages"] > 0 and moment(state["first_ts"]) > moment(cursor["time"])


def poll(server, stream, subject, batch, cursor):
    connection = Connection(server)
    info = connection.ask(f"$JS.API.STREAM.INFO.{stream}", {})
    if "next" not in cursor or (cursor.get("created", info["created"]) != info["created"] and is_made_anew(info["state"], cursor)):
        cursor = {"next": 1}
    cursor["created"] = info["created"]
    events, size = [], 0
    while len(events) < batch and size < BATCH_BYTES:
        answer = connection.ask(f"$JS.API.STREAM.MSG.GET.{stream}", {"seq": cursor["next"], "next_by_subj": subject})
        if "message" not in answer:
            return {"events": events, "cursor": cursor}
        events.append(event_of(answer["message"]))
        size += len(json.dumps(events[-1]))
        cursor.update(next=answer["message"]["seq"] + 1, time=answer["message"]["time"])
    return {"events": events, "cursor": cursor, "more": True}


print(json.dumps(poll(**json.load(sys.stdin))))
