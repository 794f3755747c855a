"""Plays the vectors that client/conformance/README.md describes."""

import asyncio
import json

import pytest
from support import ROOT
from test_secrets import resolve

import quorus
from quorus._client import retry, transport
from quorus._client.status import NoAnswer
from quorus._encryption import cipher_of
from quorus._files import read_text
from quorus._proto import v1
from quorus._secrets.mask import Mask
from quorus._secrets.provider import insert
from quorus._worker import leases as rules
from quorus._worker.leases import MILLISECOND as MS

LEASES, MASKING, ENCRYPTION, RETRIES, TEXT = (
    json.loads((ROOT / f"client/conformance/vectors/{name}.json").read_text(encoding="utf-8"))
    for name in ("leases", "masking", "encryption", "retries", "text")
)


def cases(listed):
    assert listed
    return pytest.mark.parametrize("case", listed, ids=lambda case: case["name"])


def payload(text):
    return quorus.Payload(text.encode())


def shown(action):
    match action:
        case rules.Start(task):
            return {"start": {"lease": task.lease.decode()}}
        case rules.Send(request) if request.HasField("outcome"):
            outcome = request.outcome
            return {"send_outcome": {"lease": outcome.lease.decode(), "result": outcome.WhichOneof("result")}}
        case rules.Send(request):
            beat = request.heartbeat
            fields = {"id": beat.id, "leases": [lease.decode() for lease in beat.leases]}
            stored = [one.lease.decode() for one in beat.progress if one.HasField("checkpoint")]
            return {"send_heartbeat": fields | ({"checkpoints": stored} if stored else {})}
        case rules.Cancel(lease, _, grace):
            return {"cancel": {"lease": lease.decode(), "grace_ms": grace // MS}}
        case rules.Stop(lease, grace, why):
            return {"stop": {"lease": lease.decode(), "grace_ms": grace // MS, "why": why}}
        case rules.Committed(lease, number):
            return {"committed": {"lease": lease.decode(), "number": number}}
        case rules.Refused(lease, number, _):
            return {"refused": {"lease": lease.decode(), "number": number}}
        case rules.LeaveNode():
            return "leave_node"


def play(leases, now, given):
    kind, fields = next(iter(given.items())) if isinstance(given, dict) else (given, {})
    lease = fields.get("lease", "").encode()
    match kind:
        case None:
            return leases.tick(now)
        case "registered" | "registered_with":
            times = fields or LEASES
            return leases.registered(now, times["lease_ms"] * MS, times["heartbeat_interval_ms"] * MS)
        case "disconnected":
            return leases.disconnected() or []
        case "task":
            return leases.task(now, v1.Task(lease=lease))
        case "heartbeat_ack":
            lists = {name: [one.encode() for one in fields.get(name, [])] for name in ("renewed", "lost")}
            return leases.heartbeat_ack(now, v1.HeartbeatAck(id=fields["id"], **lists))
        case "outcome_ack":
            return leases.outcome_ack(lease) or []
        case "cancel":
            return leases.cancel(now, v1.CancelTask(lease=lease, grace_ms=fields["grace_ms"]))
        case "checkpoint_refused":
            return leases.checkpoint_refused(v1.CheckpointRefused(lease=lease, heartbeat_id=fields["heartbeat_id"]))
        case "ended":
            return leases.ended(lease, v1.WorkRequest(outcome={"lease": lease, "succeeded": {}}))
        case "checkpoint":
            return leases.checkpoint(now, lease, fields["number"], v1.Payload())


@cases(LEASES["vectors"])
def test_leases(case):
    leases = rules.Leases()
    play(leases, 0, "registered")
    for step in case["steps"]:
        now = step["at_ms"] * MS
        while (tick := leases.next_tick()) < now:
            assert leases.tick(tick) == [], f"the vector has no action at {tick // MS} ms"
        if step["actions"] and "input" not in step:
            assert tick == now, "the timer would not fire"
        assert [shown(action) for action in play(leases, now, step.get("input"))] == step["actions"], step["at_ms"]


@cases(MASKING["insert"])
def test_secrets_are_inserted(case):
    assert json.loads(insert(payload(case["json"]), case["secrets"]).data) == json.loads(case["inserted"])


@cases(MASKING["text"])
def test_texts_are_masked(case):
    assert Mask(case["secrets"].values()).text(case["text"]) == case["masked"]


@cases(MASKING["json"])
def test_json_is_masked(case):
    assert json.loads(Mask(case["secrets"].values()).payload(payload(case["json"])).data) == json.loads(case["masked"])


@cases(ENCRYPTION["encrypt"])
def test_values_are_encrypted(case):
    cipher = cipher_of(quorus.Encryption(ENCRYPTION["keys"], fields=case["fields"]))
    encrypted = cipher.encrypt(payload(case["plain"]), case["salt"].encode())
    assert json.loads(encrypted.data) == json.loads(case["encrypted"])


@cases(ENCRYPTION["decrypt"])
def test_values_are_decrypted(case):
    cipher = cipher_of(quorus.Encryption(ENCRYPTION["keys"]))
    if "error" in case:
        message = {"unknown_key": "not among the keys", "damaged": "was changed"}[case["error"]]
        with pytest.raises(quorus.EncryptionError, match=message):
            cipher.decrypt(payload(case["encrypted"]))
    else:
        assert json.loads(cipher.decrypt(payload(case["encrypted"])).data) == json.loads(case["plain"])


@cases(ENCRYPTION["misspelt"])
def test_a_misspelt_field_is_warned_of_once(case, caplog):
    cipher = cipher_of(quorus.Encryption(ENCRYPTION["keys"], fields=case["fields"]))
    for _ in range(2):
        cipher.encrypt(payload(case["plain"]))
    assert [record.args[1] for record in caplog.records] == case["meant"]


@cases(ENCRYPTION["bad_keys"])
def test_bad_keys_are_refused(case):
    with pytest.raises(quorus.EncryptionError):
        quorus.Encryption(case["keys"])


@cases(RETRIES["vectors"])
def test_retries(case, monkeypatch):
    tries, asked, pauses = iter(case["tries"]), [], []

    async def answer(self, node, method, request, timeout):
        asked.append((node.host, request.request_id))
        one = next(tries)
        if one["code"] == "OK":
            return v1.StartRunResponse()
        if one["code"] == "NO_ANSWER":
            raise NoAnswer("UNAVAILABLE", "the connection broke")
        delay = one.get("retry_after_ms")
        raise quorus.ApiError(one["code"], "refused", retry_after=delay and delay / 1000)

    async def pause(self, tries, error):
        pauses.append(1000 * tries.failed(error))

    monkeypatch.setattr(transport.Transport, "prepare", lambda self: asyncio.sleep(0))
    monkeypatch.setattr(transport.Transport, "_try", answer)
    monkeypatch.setattr(transport.Transport, "_pause", pause)
    monkeypatch.setattr(transport, "_SILENCE_MAX", 3600)
    try:
        quorus.Client([f"127.0.0.{node + 1}:1" for node in range(case["nodes"])]).start("shop")
        code = "OK"
    except quorus.ApiError as error:
        code = error.code
    except quorus.Unavailable as error:
        code = "UNAVAILABLE" if error.__cause__.reason == "OUTCOME_UNKNOWN" else "no answer"
    last = case["tries"][-1]
    assert code == last.get("reported", last["code"])
    assert asked == [(f"127.0.0.{one['node'] + 1}", asked[0][1]) for one in case["tries"]]
    assert asked[0][1]
    for taken, one in zip(pauses, case["tries"][:-1], strict=True):
        assert one["wait_ms"][0] <= taken <= one["wait_ms"][1]


def test_repeats_need_tokens_that_come_with_time_and_with_successes(monkeypatch):
    now = [0.0]
    monkeypatch.setattr(retry.time, "monotonic", lambda: now[0])
    budget = retry.Budget()

    def tokens():
        return sum(budget.take() for _ in range(1000))

    assert tokens() == 50
    now[0] += 1
    assert tokens() == 10
    budget.succeeded(had_token=True)
    assert tokens() == 2


@cases(TEXT["read"])
def test_text_files_are_read(case, tmp_path):
    (tmp_path / "db").write_bytes(bytes.fromhex(case["hex"]))
    assert (read_text(tmp_path / "db"), resolve(tmp_path)) == (case["text"], case["secret"])


@cases(TEXT["refused"])
def test_text_files_in_other_encodings_are_refused(case, tmp_path, monkeypatch):
    (file := tmp_path / "db").write_bytes(bytes.fromhex(case["hex"]))
    client = quorus.Client("127.0.0.1:1")
    monkeypatch.setenv("QUORUS_KEY_FILE", str(file))
    for read in (
        lambda: resolve(tmp_path),
        lambda: client.apply(file),
        lambda: quorus.Encryption.from_file(file),
        lambda: quorus.Client("127.0.0.1:1"),
        lambda: quorus.Client("https://127.0.0.1:1", key="a", ca_file=file),
    ):
        with pytest.raises(Exception, match=r"(not valid UTF-|NUL characters).*; save it as UTF-8") as raised:
            read()
        assert str(file) in str(raised.value)
    client.close()
