"""Changed code, replies and polls, with a real node. The conformance suite has the rules for async functions."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import PATIENCE, until
from test_journals import waits
from test_secrets import KEYS

import quorus
from quorus._worker.attempt import Attempt
from quorus.testing import replay

HISTORY = "RunService/GetRunHistory"


def saved(cluster, run, file):
    command = [Path(os.environ["QUORUS_PROGRAMS"]) / "quorus", "runs", "journal", run.id, "-o", "json"]
    file.write_bytes(subprocess.check_output(command, env={"QUORUS_ENDPOINTS": cluster.endpoints[0]}))
    return file


def test_a_replay_finds_what_would_block_and_a_rollback_repairs_it(quorus_cluster, make_worker, client, name, tmp_path):
    effects = []

    def refund(_):
        effects.append("refund")

    def deploy(change=""):
        worker = make_worker()

        @worker.task(name, repairable=True, undo=[refund])
        def order(cents: int, ctx):
            if not ctx.round:
                ctx.continue_with(cents + 1)
            ctx.with_undo(refund).step("pay" if change == "renamed" else f"charge {cents}", effects.append, "charge")
            with pytest.raises(ConnectionError):
                ctx.step("mail", lambda: (_ for _ in ()).throw(ConnectionError("away")))
            if change == "inserted" or (change == "patched" and ctx.patched("tax")):
                ctx.step("tax", effects.append, "tax")
            return ctx.receive(["go"] if change == "fewer names" else ["go", "stop"]).value

        return worker, order

    worker, order = deploy()
    with worker:
        run = client.start(order, 6)
        waits(client, run)
    file = saved(quorus_cluster, run, tmp_path / "journal.json")
    for source in (run, client, file):
        assert replay(deploy("patched")[1], source) == 1
        for change, part in [("renamed", "`pay`"), ("inserted", "`tax`"), ("fewer names", "`stop`")]:
            with pytest.raises(AssertionError, match=part):
                replay(deploy(change)[1], source)
    with deploy("inserted")[0]:
        run.signal("go", "done")
        until(lambda: run.describe().blocked)
    with deploy("patched")[0]:
        assert (run.result(timeout=PATIENCE), effects) == ("done", ["charge"])


def test_a_replay_names_what_it_lacks(tmp_path):
    (file := tmp_path / "journal.json").write_text(json.dumps({"events": []}))
    with pytest.raises(quorus.ConfigError, match="input=VALUE"):
        replay(lambda order: None, file)
    assert replay(lambda order: None, file, input=1) == 1
    file.write_text("[]")
    with pytest.raises(quorus.ConfigError, match="runs journal"):
        replay(lambda: None, file)


def test_a_replay_of_no_runs_needs_their_workflow(quorus_cluster, make_worker, client, name):
    function = make_worker().task(name)(lambda: None)
    with pytest.raises(quorus.ConfigError, match=f"no workflow '{name}'"):
        replay(function, client)
    client.apply(function)
    assert replay(function, client) == replay(function, client, filter=f"workflow={name}-* status=open") == 0
    with pytest.raises(quorus.ConfigError, match="no workflow 'misspelt'"):
        replay(function, client, filter=f"workflow={name},misspelt")
    with quorus_cluster.client(namespace="misspelt") as other, pytest.raises(quorus.ConfigError, match="no workflows"):
        replay(function, other, filter="status=open")


def test_a_replay_finds_the_definition_of_a_step_in_a_container(make_worker, worker, client, name):
    def listen(ctx):
        ctx.receive("go")

    workflow = quorus.Workflow(name)
    workflow.for_each("each", [1]).step("inner", worker.task(name)(listen))
    client.apply(workflow)
    with worker:
        run = client.start(workflow)
        until(lambda: any(event.outcome == "suspended" for event in client.call(HISTORY, run_id=run.id).events))
    assert replay(listen, run, step="each[0].inner") == 1
    with pytest.raises(AssertionError, match="lacks the child `ship`"):
        replay(make_worker().task(name, children=["ship"])(listen), run, step="each[0].inner")
    run.terminate()


def test_the_start_of_a_repairable_function_deploys_no_child(make_worker, client, name):
    def child(**fields):
        return make_worker().task(f"{name}-child", **fields)(lambda: None)

    deployed = client.apply(child(timeout="1h"))
    client.start(make_worker().task(name, repairable=True, children=[child()])(lambda: None)).terminate()
    assert client.call("WorkflowService/GetWorkflow", name=deployed.name).workflow.digest == deployed.digest


def test_a_replay_masks_what_was_encrypted(tmp_path):
    encryption, file = quorus.Encryption(KEYS), tmp_path / "journal.json"
    file.write_text(json.dumps({"events": [], "input": {"card": encryption.encrypt_value("card-4111")}}))
    pay = quorus.Worker().task("pay", repairable=True)(lambda order: {}[order["card"]])
    with pytest.raises(AssertionError, match=r"KeyError: '\*\*\*'"):
        replay(pay, file, encryption=encryption)


def test_no_caller_changes_the_runs_of_others(quorus_cluster, make_worker, client, name):
    older, newer = make_worker().task(name)(lambda: None), make_worker().task(name, timeout="1h")(lambda: None)
    versions = [client.apply(older).version, client.apply(newer).version]
    with quorus_cluster.client() as other:
        runs = [other.start(older), other.start(quorus.Workflow.of(newer, timeout="2h"))]
    runs += [client.start(newer), client.start(name)]
    timeouts = []
    for run in runs:
        found = client.call("WorkflowService/GetWorkflow", name=name, version=run.describe().version)
        timeouts.append(str(found.workflow.workflow.spec.steps[0].timeout))
        run.terminate()
    assert runs[0].describe().version == versions[0]
    assert (len(set(timeouts)), timeouts[2]) == (3, timeouts[3])


def test_callers_start_one_run_and_each_gets_its_own_reply(quorus_cluster, make_worker, client, name):
    encryption = quorus.Encryption(KEYS, fields=["card"])
    worker = make_worker(encryption=encryption)

    @worker.task(name, repairable=True)
    def wallet(ctx):
        while (signal := ctx.receive(["add", "end"], type=int)).name == "add":
            error = None if signal.value else quorus.TaskError("Zero", "no such card")
            ctx.reply(signal, {"card": f"card-{signal.value}"}, error=error)

    def add(number):
        run = knowing.signal_with_start(wallet, run_id=name, name="add", value=number, signal_id=str(number))
        return run.existing, run.ask("add", number, id=str(number), timeout=PATIENCE)["card"]

    with worker, quorus_cluster.client(encryption=encryption) as knowing, ThreadPoolExecutor(50) as pool:
        existing, cards = zip(*pool.map(add, range(1, 51)), strict=True)
        assert (existing.count(False), cards) == (1, tuple(f"card-{number}" for number in range(1, 51)))
        run = knowing.run(name)
        for signal, value, kind in [("add", 0, "Zero"), ("add", "many", "InvalidSignal"), ("end", 0, "NoReply")]:
            with pytest.raises(quorus.AskFailed, match=kind):
                run.ask(signal, value)
        assert run.ask("add", 8, id="7") == {"card": "card-7"}
    assert "card-" not in str(client.run(name).journal())


def busy(ctx):
    for number in range(60):
        ctx.step("number", int, number)
        if number >= 50:
            ctx.wait(0.001)
            ctx.add_usage("usd", ctx.receive("go").value)
    return ctx.attempt


@pytest.mark.parametrize("how", ["thread", "process", "lost answers"])
def test_a_long_journal_polls_its_short_waits(worker, client, name, how, monkeypatch):
    if how == "lost answers":
        monkeypatch.setattr(Attempt, "answered", lambda *_: None)
    run = client.start(worker.task(name, process=how == "process")(busy))
    for number in range(10):
        run.signal("go", number)
    worker.start()
    # On a slow machine, some polls end without an answer.
    assert (run.result(timeout=PATIENCE) == 21) == (how == "lost answers")
    assert run.describe().usage == {"usd": 45}
