import asyncio
import os
import signal
import socket
import threading

import pytest
from support import PATIENCE, until

import quorus
from quorus.testing import DevCluster


@pytest.fixture
def waiting(client, name):
    """A workflow that returns the value of the signal `go`."""
    workflow = quorus.Workflow(name)
    workflow.output = workflow.add("go", signal={"name": "go"}).output
    client.apply(workflow)
    return workflow


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def test_a_run_is_started_once_signalled_and_followed(client, waiting, name):
    run = client.start(name, request_id=name, labels={"team": "shop"})
    again = client.start(name, request_id=name, labels={"team": "shop"})
    assert (again.uid, again.existing, run.existing) == (run.uid, True, False)
    with pytest.raises(TimeoutError, match="continues"):
        run.result(timeout=0.05)
    assert run.describe().steps["go"].status == "awaiting"
    client.run(run.id).signal("go", {"n": 2**63 - 1})
    assert run.result() == {"n": 2**63 - 1}
    events = list(run.watch())
    assert [event.sequence for event in events] == list(range(1, len(events) + 1))
    assert (events[0].type, events[-1].type, events[-1].run_status) == ("run_started", "run_ended", "succeeded")
    assert list(run.watch(from_sequence=3)) == events[2:]
    listed = until(lambda: list(client.list_runs(f"workflow={name} status=succeeded")))
    assert [(one.id, one.labels) for one in listed] == [(run.id, {"team": "shop"})]


def test_the_async_client_follows_many_runs_on_each_loop(quorus_cluster, waiting):
    client = quorus_cluster.async_client()

    async def one(number):
        run = await client.start(waiting)
        result = asyncio.create_task(run.result(int))
        await run.signal("go", number)
        return await result, [event.type async for event in run.watch()][-1]

    async def main():
        return await asyncio.gather(*map(one, range(5)))

    for _ in range(2):
        assert asyncio.run(main()) == [(number, "run_ended") for number in range(5)]


def test_values_that_do_not_fit_into_one_answer_are_fetched(client, name):
    workflow, value = quorus.Workflow(name), "x" * (2**21 - 10)
    for number in range(3):
        workflow.output = workflow.add(f"copy{number}", set=quorus.expr("input")).output
    client.apply(workflow)
    run = client.start(workflow, value).wait()
    assert {run.input, run.output, *(step.output for step in run.steps.values())} == {value}


def test_refusals_have_their_reasons(client, waiting):
    for call, reason in [
        (client.run("absent").describe, "RUN_NOT_FOUND"),
        (client.run("absent").result, "RUN_NOT_FOUND"),
        (lambda: client.start(waiting, "x" * 2**23), "PAYLOAD_TOO_LARGE"),
    ]:
        with pytest.raises(quorus.ApiError) as raised:
            call()
        assert raised.value.reason == reason


def test_a_conflict_follows_its_policy(client, waiting, name):
    first = client.start(waiting, run_id=name)
    with pytest.raises(quorus.ApiError, match="RUN_EXISTS"):
        client.start(waiting, run_id=name)
    assert client.start(waiting, run_id=name, on_conflict="use_existing").uid == first.uid
    assert client.start(waiting, run_id=name, on_conflict="terminate_existing").uid != first.uid
    assert first.wait().status == "terminated"


def test_any_method_can_be_called_and_people_decide(quorus_cluster, name):
    with quorus_cluster.client(namespace=name, principal=quorus.Principal("ada", ["managers"])) as client:
        client.call("ClusterService/SetUnverifiedApprovals", allow=True, reason="a test")
        workflow = quorus.Workflow("release")
        workflow.output = workflow.add("sign", approval={"approvers": ["managers"]}).output
        assert client.apply(workflow).namespace == name
        approved, rejected = client.start(workflow), client.start(workflow)
        approved.approve("sign")
        rejected.reject("sign", "not today")
        assert approved.result() == {"approved_by": ["ada"]}
        assert rejected.wait().failure.type == "QuorusRejected"

        asking = quorus.Workflow("asking", sequential=True)
        asking.add("call", http={"url": "http://127.0.0.1:1"}, if_="false", errors=[{"if_": "true", "type": "Mine"}])
        schema = {"properties": {"percent": {"type": "integer"}}}
        asking.output = asking.add("sign", approval={"approvers": ["managers"], "input_schema": schema}).output
        client.apply(asking)
        run = client.start(asking)
        run.approve("sign", values={"percent": 5})
        assert run.result()["values"] == {"percent": 5}


def test_a_file_is_applied_however_it_was_saved(client, name, tmp_path):
    text = f"api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {{steps: [{{id: a, set: é}}]}}\n"
    client.apply(text)
    (tmp_path / "a.yaml").write_text(text, encoding="utf-16", newline="\r\n")
    assert not client.apply(tmp_path / "a.yaml").changed
    with pytest.raises(ValueError, match="Path"):
        client.apply("a.yaml")


def test_a_dead_endpoint_is_passed_over_and_named_if_it_is_the_only_one(quorus_cluster, closed_port, waiting):
    with quorus.Client([closed_port, *quorus_cluster.endpoints]) as client:
        assert client.start(waiting).describe().status == "running"
    with quorus.Client(closed_port, timeout=0.3) as client, pytest.raises(quorus.Unavailable, match=closed_port):
        client.start(waiting)


def test_the_nodes_of_the_region_are_learned(quorus_cluster, waiting):
    endpoint = quorus_cluster.endpoints[0]
    with quorus.Client(endpoint.replace("127.0.0.1", "localhost"), region="eu") as client:
        client.start(waiting)
        cluster = client._client._session.transport._cluster
        assert [node.target for node in until(lambda: cluster.near)] == [endpoint]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"endpoints": "node-1"}, "host:port"),
        ({"endpoints": "ftp://node-1:7401"}, "host:port"),
        ({"endpoints": "https://node-1:7401"}, "QUORUS_CA_FILE"),
        ({"endpoints": "https://node-1:7401", "ca_file": __file__}, "PEM"),
        ({"endpoints": "node-1:7401", "key": "quorus_a_b"}, "others could read it"),
        ({"key": "key of ada:\nquorus_a_b"}, "one line"),
    ],
)
def test_settings_are_checked_before_anything_is_sent(options, message):
    with pytest.raises(quorus.ConfigError, match=message):
        quorus.Client(**options)


def test_endpoints_of_two_clusters_are_refused(quorus_cluster, monkeypatch):
    monkeypatch.setattr("quorus._client.transport._OTHERS_WITHIN", PATIENCE)
    with DevCluster() as other, quorus.Client(quorus_cluster.endpoints + other.endpoints) as client:
        with pytest.raises(quorus.ApiError, match="TWO_CLUSTERS"):
            client.start("shop")
        other.stop()
        with pytest.raises(quorus.ApiError, match="WORKFLOW_NOT_FOUND"):
            client.start("shop")


def test_a_task_and_its_watch_outlive_a_frozen_node():
    began, may_end = threading.Event(), threading.Event()
    worker = quorus.Worker()

    @worker.task
    def work(ctx):
        began.set()
        may_end.wait(PATIENCE)
        ctx.checkpoint("after the freeze")
        return ctx.attempt

    workflow = quorus.Workflow("failover")
    workflow.output = workflow.step("work", work).output
    with DevCluster(3) as cluster, cluster.serving(worker):
        node = cluster.endpoints.index(worker._driver._link.node.target)
        with quorus.Client(cluster.endpoints[node:] + cluster.endpoints[:node], timeout=PATIENCE) as client:
            client.apply(workflow)
            run = client.start(workflow)
            events = run.watch()
            sequences = [next(events).sequence]
            assert began.wait(PATIENCE)
            os.kill(cluster.pids[node], signal.SIGSTOP)
            try:
                may_end.set()
                assert run.describe().workflow == "failover"
                sequences += [event.sequence for event in events]
                assert run.result() == 1
            finally:
                os.kill(cluster.pids[node], signal.SIGCONT)
    assert sequences == list(range(1, len(sequences) + 1))


@pytest.mark.parametrize(
    ("metadata", "namespace"),
    [
        ("{name: NAME, labels: {namespace: x}}", "shop"),
        ("# namespace: x\n  labels:\n    namespace: x\n  name: NAME", "shop"),
        ("\n  name: NAME\n\n  namespace: default", "default"),
        ("{description: 'it''s {', name: NAME, 'namespace': default}", "default"),
    ],
)
def test_a_text_gets_the_namespace_of_the_client(quorus_cluster, name, metadata, namespace):
    text = f"---\napi_version: quorus/v1\nkind: Workflow\nmetadata: {metadata.replace('NAME', name)}\nspec:\n  steps:\n"
    with quorus_cluster.client(namespace="shop") as shop:
        assert shop.apply(text + "  - {id: a, set: 1}").namespace == namespace
        with pytest.raises(quorus.ApiError) as refused:
            shop.apply(text + "  - {id: a, set: 1, needs: [b]}")
    assert refused.value.violations[0].description.startswith(f"{len(text.splitlines()) + 1}:")


def test_a_text_with_any_form_of_yaml_gets_the_namespace(quorus_cluster, name):
    text = f"api_version: quorus/v1\nkind: Workflow\nmetadata: !!map\n  ? name\n  : {name}\nspec:\n  steps:\n"
    with quorus_cluster.client(namespace="shop") as shop:
        applied = shop.apply(text + "  - {id: a, set: 1}")
        assert (applied.namespace, applied.version, applied.changed) == ("shop", 1, True)
        with pytest.raises(quorus.ApiError) as refused:
            shop.apply(text + "".join(f"  - {{id: a{number}, set: 1, needs: [b]}}\n" for number in range(90)))
    assert len(refused.value.violations) == 90


def test_a_value_may_be_the_text_that_stands_for_hidden_ones(client, worker, start):
    @worker.task
    def censor(ctx):
        ctx.publish("text", "[redacted]")
        return "[redacted]"

    worker.start()
    run = start(censor)
    assert [run.result(timeout=PATIENCE), run.state("text"), *run.follow("text")] == ["[redacted]"] * 3
