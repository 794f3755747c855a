"""Secrets, Vault and encrypted values."""

import base64
import http.server
import json
import os
import threading

import pytest
from support import PATIENCE, failure_of, log_of

import quorus
from quorus._encryption import cipher_of
from quorus._proto import v1
from quorus._secrets.provider import Resolver

KEYS = "k1:" + base64.b64encode(bytes(range(32))).decode()


def resolve(folder=None, **place):
    task = v1.Task(secrets=["db"], secret_places=[{"name": "db", **place}] if place else [])
    return Resolver(quorus.Secrets(folder)).resolve(task)["db"]


def test_a_secret_is_in_the_input_and_in_nothing_that_leaves(worker, start, monkeypatch, caplog):
    secret, seen = "hunter2\t'pass'\\word", []
    monkeypatch.setenv("QUORUS_SECRET_API_TOKEN", secret)

    @worker.task
    async def reveal(token: str, ctx):
        seen.append((token, await ctx.step("login", lambda: f"as {token}")))
        if ctx.attempt == 1:
            raise KeyError(token)
        if ctx.attempt == 2:
            raise quorus.TaskError("Refused", token, details={token: token})
        return {"token": token}

    worker.start()
    run = start(reveal, attempts=3, given="secrets.api_token")
    assert run.result() == {"token": "***"}
    assert seen == [(secret, "as ***")] * 3
    log = log_of(run, "KeyError")
    assert "the step `login` has a secret" in log
    assert "hunter2" not in log + caplog.text + str([(event, event.value) for event in run.watch()])


def test_steps_are_undone_although_the_input_has_a_secret(worker, client, name, monkeypatch):
    monkeypatch.setenv("QUORUS_SECRET_API_TOKEN", "hunter2")
    undone = []

    def release(seat):
        undone.append(seat)

    @worker.task(undo=[release])
    def book(order, ctx):
        ctx.with_undo(release).step("seat", lambda: order["seat"])

    worker.start()
    workflow = quorus.Workflow(name)
    seat = workflow.add("seat", set="12A")
    booked = workflow.step("book", book, {"seat": seat.output, "token": quorus.expr("secrets.api_token")})
    workflow.add("stop", fail={"type": "Stop", "message": "no trip"}, needs=[booked])
    client.apply(workflow)
    assert client.start(workflow).wait(timeout=PATIENCE).status == "failed"
    assert undone == ["12A"]


def test_steps_are_undone_although_a_parameter_is_a_secret(worker, client, name, monkeypatch):
    monkeypatch.setenv("QUORUS_SECRET_API_TOKEN", "hunter2")
    undone = []

    def release(_, order):
        undone.append(order)

    @worker.task(undo=[release])
    def book(order, ctx):
        ctx.with_undo(release).step("seat", lambda: order["seat"])

    worker.start()
    template, workflow = quorus.StepTemplate("booking"), quorus.Workflow(name)
    seats = template.for_each("seats", ["12A"])
    seats.step("book", book, {"seat": quorus.expr("item"), "token": quorus.expr("input.token")})
    booked = workflow.use("booked", template, {"token": quorus.expr("secrets.api_token")})
    workflow.add("stop", fail={"type": "Stop", "message": "no trip"}, needs=[booked])
    client.apply(workflow)
    assert client.start(workflow).wait(timeout=PATIENCE).status == "failed"
    assert undone == [{"seat": "12A", "token": "hunter2"}]


def test_a_child_gets_no_masked_secret(worker, start, monkeypatch):
    monkeypatch.setenv("QUORUS_SECRET_API_TOKEN", "hunter2")
    worker.task("work")(lambda token, ctx: ctx.child("other", {"token": token}))
    worker.start()
    failure = failure_of(start("work", given="secrets.api_token"))
    assert failure.type == "InvalidStep"
    assert "must name the secret itself" in failure.message


def test_a_missing_secret_names_its_variable(worker, start):
    worker.task("work")(lambda token: token)
    worker.start()
    failure = failure_of(start("work", given="secrets.absent"))
    assert failure.type == "QuorusSecretUnavailable"
    assert "QUORUS_SECRET_ABSENT" in failure.message


def test_a_definition_can_name_only_secrets(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "large").write_text("x" * 65537)
    for place, message in [
        ({"env": "PATH"}, "must begin with"),
        ({"file": "../db"}, "must not begin with"),
        ({"file": "pipe"}, "no regular file"),
        ({"file": "large"}, "more than 65536"),
        ({"vault": "shop/db"}, "QUORUS_VAULT_ADDR"),
    ]:
        with pytest.raises(quorus.TaskError, match=message):
            resolve(tmp_path, **place)


@pytest.fixture
def vault(monkeypatch):
    """A stand-in for Vault. Its `tokens` are the valid ones, and `logins` the secret ids that it got."""

    class Vault(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            secret_id = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["secret_id"]
            server.logins.append(secret_id)
            if secret_id != "right":
                return self.answer(400)
            server.tokens.append(f"token-{len(server.logins)}")
            return self.answer(200, auth={"client_token": server.tokens[-1], "lease_duration": 3600})

        def do_GET(self):
            if self.headers["X-Vault-Token"] not in server.tokens:
                return self.answer(403)
            if not self.path.startswith("/v1/secret/data/shop/"):
                return self.answer(404)
            return self.answer(200, data={"data": {"value": self.path.rpartition("/")[2], "port": 5432}})

        def answer(self, status, **body):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    with http.server.HTTPServer(("127.0.0.1", 0), Vault) as server:
        server.tokens, server.logins = ["given"], []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("QUORUS_VAULT_ADDR", f"http://127.0.0.1:{server.server_port}")
        yield server
        server.shutdown()


def test_vault_is_read_with_a_token(vault, monkeypatch):
    with pytest.raises(quorus.ConfigError, match="one way to log in"):
        resolve(vault="shop/db")
    monkeypatch.setenv("QUORUS_VAULT_TOKEN", "given")
    assert (resolve(vault="shop/db"), resolve(vault="shop/db#port")) == ("db", "5432")
    for place, message in [("other", "does not exist"), ("shop/db#user", "`user`"), ("../sys", "path#field")]:
        with pytest.raises(quorus.TaskError, match=message):
            resolve(vault=place)


def test_a_role_logs_in_only_when_it_can_help(vault, monkeypatch, tmp_path):
    monkeypatch.setenv("QUORUS_VAULT_ROLE_ID", "workers")
    monkeypatch.setenv("QUORUS_VAULT_SECRET_ID_FILE", str(tmp_path / "id"))
    (tmp_path / "id").write_text("wrong\n")
    for path in ("shop/a", "shop/b"):
        with pytest.raises(quorus.TaskError, match="refuses the role"):
            resolve(vault=path)
    (tmp_path / "id").write_text("right\n")
    assert (resolve(vault="shop/c"), resolve(vault="shop/d")) == ("c", "d")
    vault.tokens.clear()
    assert resolve(vault="shop/e") == "e"
    assert vault.logins == ["wrong", "right", "right"]


def test_nodes_see_only_encrypted_fields_and_checkpoints(quorus_cluster, client, make_worker, start):
    encryption = quorus.Encryption(KEYS, fields=["card"])
    worker = make_worker(encryption=encryption)

    @worker.task
    def pay(order, ctx):
        card = ctx.step("read", lambda: f"{order['card']} in attempt {ctx.attempt}")
        if ctx.attempt == 1:
            raise quorus.Released
        return {"card": card, "id": order["id"]}

    worker.start()
    with quorus_cluster.client(encryption=encryption) as knowing:
        run = start(pay, {"card": "card 4111", "id": 7}, using=knowing)
        assert run.result() == {"card": "card 4111 in attempt 1", "id": 7}
    stored = client.run(run.id)
    assert stored.result()["card"].startswith("{{quorus.encrypted:k1:")
    assert "card 4111" not in str([event.value for event in stored.watch()])


def betray(order, ctx):
    card = order["card"]
    ctx.log(f"order {order['id']} has {card}")
    ctx.log("x" * 4080 + card["number"])
    if ctx.attempt == 1:
        raise KeyError(card["number"])
    details = {"card": card, "copy": card["number"], "id": order["id"]}
    raise quorus.TaskError("Declined", f"pin {card['pin']} of {card['number']}", details=details)


@pytest.mark.parametrize("process", [False, True])
def test_decrypted_values_are_masked_in_logs_and_failures(quorus_cluster, client, make_worker, start, caplog, process):
    encryption = quorus.Encryption(KEYS, fields=["card"])
    worker = make_worker(encryption=encryption)
    worker.task("betray", process=process)(betray)
    worker.start()
    # The last text is also a part of each encrypted value.
    card = {"number": "MARKER\\4111-1111-1111", "pin": 73915, "note": "MARKER one\n MARKER two", "kind": "encrypted"}
    with quorus_cluster.client(encryption=encryption) as knowing:
        run = start("betray", {"card": card, "id": "order-7"}, attempts=2, using=knowing)
        failure = failure_of(run)
        assert (failure.type, failure.message) == ("Declined", "pin *** of ***")
        assert failure.details == {"card": card, "copy": "***", "id": "order-7"}
    stored = client.run(run.id)
    log = log_of(stored, "KeyError: '***'")
    assert "order order-7 has {'number': '***', 'pin': ***," in log
    assert "MARK" not in log + caplog.text + str([(event, event.value) for event in stored.watch()])


def test_the_first_hundred_decrypted_texts_of_four_bytes_are_masked():
    encryption = quorus.Encryption(KEYS)
    value = ["abc", True, None, {"name": " éé \r\nline"}, *range(1000, 1098), ["late"]]
    given = quorus.Payload(json.dumps(f"see {encryption.encrypt_value(value)}").encode())
    mask = cipher_of(encryption).mask_of(given)
    assert mask.text("abc True name éé line 1000 1097 late") == "abc True name *** *** *** *** late"
