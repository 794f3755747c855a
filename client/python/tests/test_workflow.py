"""Workflows built in code."""

import base64
import hashlib
import json
import os
import subprocess
import threading
from dataclasses import dataclass
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qs

import pytest
from support import PATIENCE, until

import quorus
from quorus import StepTemplate, Trigger, Workflow, expr
from quorus._proto import v1
from quorus._workflow import fields, trigger

RELEASE = """
api_version: quorus/v1
kind: Workflow
metadata: {name: release, labels: {team: payments}, owner: payments, description: "costs ${5}"}
spec:
  timeout: 8h
  on_failure: compensate
  input_schema: {type: object}
  signals: {go: {type: object}}
  constants: {home: "${HOME}"}
  defaults: {retry: {max_attempts: 2}}
  concurrency: {key: "${input.service}", limit: 1}
  output: {version: "${steps.migrate.output['new-version']}"}
  steps:
    - id: migrate
      task: {type: db.migrate, queue: deploy, priority: 2}
      with: {version: "${input.version}", if: "$${HOME}", none: null, big: 9007199254740993}
      retry: {max_attempts: 5, initial_interval: 1500ms, non_retryable: [SchemaConflict]}
      compensate: {task: {type: db.rollback}, with: "${self.with}", timeout: 1m}
    - id: canary
      needs: [migrate]
      group:
        guard: {gate: {prometheus: {url: "${input.prometheus}", query: up}, condition: "value < 0.05"}}
        steps:
          - {id: shift, task: {type: shift}, with: "${steps.migrate.output}", continue_on_error: [Busy]}
          - {id: settle, needs: [{step: shift, accept: [succeeded]}], wait: {until: "${input.at}"}}
    - id: sign_off
      needs: [canary]
      if: steps.migrate.status == 'succeeded'
      description: "Release ${input.version}?"
      approval: {approvers: [managers]}
    - id: drain
      needs: [sign_off]
      repeat:
        until: steps.count.output.body.left == 0
        max_iterations: 10
        steps:
          - {id: count, http: {url: "https://lb.example.org/${input.service}", headers: {value: "${input.team}"}}}
    - {id: go, signal: {name: go, match: signal.payload.ok}}
    - {id: child, needs: [go, drain], workflow: {name: other}, with: ["${steps.go.output}", "${steps.drain.output}"]}
  on_attention:
    - {id: page, emit: {type: stuck, sinks: [{http: "https://pager.example.org"}]}}
"""


def test_a_workflow_built_in_code_equals_its_yaml(client):
    given = expr("input")
    release = Workflow(
        "release",
        labels={"team": "payments"},
        owner="payments",
        description="costs ${5}",
        timeout=timedelta(hours=8),
        on_failure="compensate",
        input_schema={"type": "object"},
        signals={"go": {"type": "object"}},
        constants={"home": "${HOME}"},
        defaults={"retry": {"max_attempts": 2}},
        concurrency={"key": given.service, "limit": 1},
    )
    migrate = release.step(
        "migrate",
        {"type": "db.migrate", "priority": 2},
        {"version": given.version, "if": "${HOME}", "none": None, "big": 2**53 + 1},
        queue="deploy",
        retry={"max_attempts": 5, "initial_interval": timedelta(seconds=1.5), "non_retryable": ["SchemaConflict"]},
    ).compensate("db.rollback", expr("self.with"), timeout="1m")
    gate = {"prometheus": {"url": given.prometheus, "query": "up"}, "condition": "value < 0.05"}
    canary = release.group("canary").configure(guard={"gate": gate})
    shift = canary.step("shift", "shift", migrate.output, continue_on_error=["Busy"])
    canary.add("settle", needs=[{"step": shift, "accept": ["succeeded"]}], wait={"until": given.at})
    sign_off = release.add(
        "sign_off",
        needs=[canary],
        if_=f"{migrate.status} == 'succeeded'",
        description=f"Release {given.version}?",
        approval={"approvers": ["managers"]},
    )
    drain = release.repeat("drain", needs=[sign_off])
    count = drain.add(
        "count", http={"url": f"https://lb.example.org/{given.service}", "headers": {"value": given.team}}
    )
    drain.configure(until=f"{count.output.body.left} == 0", max_iterations=10)
    go = release.add("go", signal={"name": "go", "match": expr("signal.payload.ok")})
    release.add("child", workflow={"name": "other"}, with_=[go.output, drain.output])
    release.on_attention.add("page", emit={"type": "stuck", "sinks": [{"http": "https://pager.example.org"}]})
    release.output = {"version": migrate.output["new-version"]}

    written, built = client.apply(RELEASE), client.apply(release)
    assert (built.digest, built.changed) == (written.digest, False)


def test_text_stays_text_beside_expressions(client, name):
    texts = ["${input}", "$${a} $$", "\x00\x7f\x85\u2028\ufeff\uffff😀", "yes", "1e3", "a: #b"]
    workflow, price = Workflow(name), expr("input.price")
    value = [*texts, f"${price} ${{x}} $${price}", expr(f"{expr('1 + 2')} * {price}"), expr("input")["a b"][0], 1e21]
    workflow.output = workflow.add("copy", set=value).output
    client.apply(workflow)
    assert client.start(workflow, {"price": 5, "a b": [1]}).result() == [*texts, "$5 ${x} $$5", 15, 1, 1e21]


@dataclass
class Line:
    count: int


@dataclass
class Cart:
    lines: list[Line]


def test_a_type_is_a_schema_and_may_hold_expressions(client, name):
    workflow = Workflow(name, input_schema=Cart)
    workflow.output = workflow.add("first", set=Line(expr("input").lines[0].count)).output
    assert not client.apply(workflow).warnings
    assert client.start(workflow, Cart([Line(3)])).result(Line) == Line(3)
    with pytest.raises(quorus.ApiError, match="count"):
        client.start(workflow, {"lines": [{"count": "three"}]})


@dataclass
class Greeting:
    who: str
    region: str = "eu"
    word: str = "hello"


def test_a_workflow_contains_the_templates_that_it_uses(client, worker, name):
    @worker.task
    def shout(text: str) -> str:
        return text.upper()

    worker.start()
    given = expr("input")
    greet = StepTemplate("greet", input_schema=Greeting, shared_with=["*"])
    greet.output = greet.step("first", "shout", f"{given.word} {given.who}", labels={"region": given.region}).output
    outer = StepTemplate("outer")
    outer.output = outer.use("inner", greet, {"who": given.who, "word": "bye"}).output

    workflow, defaults = Workflow(name), {"task": {"queue": name}}
    first = workflow.add("first", set=given)
    each = workflow.for_each("each", first.output)
    each.configure(collect=each.use("nested", outer, {"who": expr("item")}, defaults=defaults).output)
    direct = workflow.use("direct", greet, Greeting(first.output[0]), defaults=defaults)
    workflow.output = [direct.output, each.output.items]
    assert not client.apply(workflow).warnings
    assert client.start(workflow, ["ada", "bo"]).result(timeout=PATIENCE) == ["HELLO ADA", ["BYE ADA", "BYE BO"]]

    workflow.finally_.use("other", StepTemplate("greet"))
    with pytest.raises(ValueError, match="two different templates have the name 'greet'"):
        workflow.to_dict()


def test_a_shared_template_is_used_by_name(client, quorus_cluster, name, tmp_path):
    double = StepTemplate(name, shared_with=["*"], description="doubles")
    double.output = double.add("double", set=expr("input.n * 2")).output
    (tmp_path / "double.json").write_text(double.to_json())
    command = [Path(os.environ["QUORUS_PROGRAMS"]) / "quorus", "apply", "-f", tmp_path / "double.json"]
    subprocess.run(command, env={"QUORUS_ENDPOINTS": quorus_cluster.endpoints[0]}, check=True, timeout=PATIENCE)
    (listed,) = client.call("TemplateService/ListTemplates").templates
    assert listed.template.spec.shared_with == ["*"]

    workflow = Workflow(name)
    workflow.output = workflow.use("twice", name, {"n": expr("input")}).output
    client.apply(workflow)
    assert client.start(workflow, 21).result(timeout=PATIENCE) == 42


def test_a_poll_starts_a_run_whose_end_triggers_another(client, quorus_cluster, name, tmp_path):
    fetch, first, second = Workflow(f"{name}-fetch"), Workflow(f"{name}-first"), Workflow(f"{name}-second")
    fetch.output = {
        "events": fetch.add("get", set=[{"id": 1}, {"id": expr("input.cursor"), "note": expr("input.note")}]).output
    }
    first.output = first.add("copy", set=expr("input")).output
    second.output = second.add("copy", set=expr("input")).output
    body = expr("event.body")
    after = Trigger(
        f"{name}-after",
        after={"workflows": [first], "status": ["succeeded"]},
        start={"workflow": second.name, "run_id": f"{name}-{body.output.id}", "input": [body.output, "${text}"]},
    )
    poll = Trigger(
        f"{name}-poll",
        poll={
            "workflow": fetch,
            "every": timedelta(minutes=90),
            "first_cursor": 7,
            "input": {"note": "${kept}", "a": 1.5},
        },
        filter=f"{body.id} > 1",
        event_id=body.id,
        start={"workflow": first, "on_conflict": "use_existing", "labels": {"note": f"n{body.id}"}},
    )
    posted = Trigger(
        f"{name}-posted",
        format="cloud_events",
        auth={"signature": [{"env": "HOOK_SECRET"}]},
        signal={
            "run_id": body.id,
            "name": "go",
            "payload": {"if_": None},
            "start": {"workflow": second, "workflow_version": 1},
        },
    )
    for definition in (fetch, first, second, after, poll, posted):
        assert client.apply(definition).changed
    until(lambda: list(client.list_runs(f"workflow={second.name}")))
    assert client.run(f"{name}-7").result(timeout=PATIENCE) == [{"id": 7, "note": "${kept}"}, "${text}"]

    assert [run.labels["note"] for run in client.list_runs(f"workflow={first.name}")] == ["n7"]

    # The command line reads the same definition from the JSON.
    for built in (after, poll, posted):
        (tmp_path / "trigger.json").write_text(built.to_json())
        command = [Path(os.environ["QUORUS_PROGRAMS"]) / "quorus", "apply", "-f", tmp_path / "trigger.json"]
        subprocess.run(command, env={"QUORUS_ENDPOINTS": quorus_cluster.endpoints[0]}, check=True, timeout=PATIENCE)
        assert not client.apply(built).changed
    with pytest.raises(quorus.ApiError, match="event_id"):
        client.apply(Trigger(name, poll={"workflow": fetch}, start={"workflow": first}))
    with pytest.raises(ValueError, match="`every` is 'often'"):
        client.apply(Trigger(name, poll={"workflow": fetch, "every": "often"}))


def test_a_race_and_a_carried_value(client, name):
    workflow = Workflow(name)
    race = workflow.group("race").configure(race=True)
    race.add("slow", wait={"for": "1h"})
    race.add("fast", set=1)
    # The names of the members are the user's, although the language has fields with these names.
    loop, carried = workflow.repeat("loop"), expr("carried")
    more = loop.add("more", set=expr(f"{carried.value} * 2"))
    loop.configure(
        initial={"value": race.output.output, "if_": None},
        next=expr(f"{carried}.merge({{'value': {more.output}}})"),
        until=f"{carried.value} >= 8",
        max_iterations=5,
    )
    workflow.output = [race.output.winner, loop.output, expr(f"hash.sha256(text({loop.output.iterations}))")]
    client.apply(workflow)
    looped = {"iterations": 3, "carried": {"value": 8, "if_": None}}
    assert client.start(workflow).result(timeout=PATIENCE) == ["fast", looped, hashlib.sha256(b"3").hexdigest()]


def test_other_steps_continue_after_a_computed_timeout(client, name):
    workflow = Workflow(name, on_step_failure="continue")
    limit = workflow.add("limit", set="50ms")
    workflow.add("late", signal={"name": "never"}, timeout=limit.output)
    workflow.add("other", wait={"for": "1s"}, needs=[limit])
    client.apply(workflow)
    run = client.start(workflow).wait(timeout=PATIENCE)
    assert (run.status, [step.status for step in run.steps.values()]) == (
        "failed",
        ["succeeded", "failed", "succeeded"],
    )


class Login(BaseHTTPRequestHandler):
    """Gives out a token, and notes the credentials of each request."""

    def do_POST(self):
        form = parse_qs(self.rfile.read(int(self.headers["content-length"])).decode())
        self.answer({"access_token": "token", "token_type": "Bearer"})
        self.server.seen["token"] = form

    def do_GET(self):
        self.server.seen[self.path] = self.headers["authorization"]
        self.answer({})

    def answer(self, value):
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


def test_credentials_of_requests_have_expressions(client, name):
    with HTTPServer(("127.0.0.1", 0), Login) as server:
        server.seen = {}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url, user = f"http://127.0.0.1:{server.server_port}", expr("input.user")
        methods = {
            "basic": {"user": user, "password": "${kept}"},
            "oauth2": {"token_url": url, "client_id": user, "client_secret": "s", "parameters": {"value": user}},
            "aws": {"service": "sqs", "region": "eu-central-1", "key_id": user, "secret_key": "s"},
        }
        workflow = Workflow(name, defaults={"allow_private": True})
        for method, auth in methods.items():
            workflow.add(method, http={"url": f"{url}/{method}", "auth": {method: auth}})
        try:
            client.apply(workflow)
            client.start(workflow, {"user": "ada"}).result(timeout=PATIENCE)
        finally:
            server.shutdown()
    assert server.seen["/basic"] == "Basic " + base64.b64encode(b"ada:${kept}").decode()
    assert (server.seen["token"]["value"], server.seen["/oauth2"]) == (["ada"], "Bearer token")
    assert server.seen["/aws"].startswith("AWS4-HMAC-SHA256 Credential=ada/")


def test_the_node_reports_all_mistakes(client, name):
    workflow = Workflow(name)
    for number in range(100):
        workflow.add(f"s{number}", set=1, needs=["absent"])
    with pytest.raises(quorus.ApiError, match=r"spec\.steps\[99\]\.needs") as raised:
        client.apply(workflow)
    assert [violation.reason for violation in raised.value.violations] == ["unknown-step"] * 100


def test_python_cannot_compute_with_an_expression():
    for mistake in (bool, list, lambda value: value == 1, lambda value: value > 1, lambda value: "a" + value):
        with pytest.raises(TypeError, match="has no value while the workflow is built"):
            mistake(expr("input"))
    with pytest.raises(TypeError, match="is no task"):
        Workflow("shop").step("pay", print)


# Nodes fill these from `${...}` in other fields.
DERIVED = {"timeout_expression", "from_parameters"}


@pytest.mark.parametrize(
    ("typed", "message", "others"),
    [
        (fields.Retry, v1.RetryPolicy, set()),
        (fields.AnyStepFields, v1.Step, {"id", "needs", "group", "for_each", "repeat", "use", *DERIVED}),
        (fields.CompensationFields, v1.Compensation, {"with", "task", "http", "gate", "emit", "use", "group"}),
        (fields.SpecFields, v1.WorkflowSpec, {"steps", "finally", "on_attention", "templates"}),
        (trigger.TriggerFields, v1.TriggerSpec, set()),
        (trigger.Poll, v1.Poll, set()),
        (trigger.EventRun, v1.EventRun, set()),
        (trigger.EventSignal, v1.EventSignal, set()),
    ],
)
def test_the_typed_fields_are_those_of_the_language(typed, message, others):
    assert {name.removesuffix("_") for name in typed.__annotations__} | others == set(message.DESCRIPTOR.fields_by_name)


def test_on_crash_belongs_to_the_task_of_a_step_or_compensation() -> None:
    workflow = Workflow("pay")
    workflow.step("pay", "charge", on_crash="fail").compensate("refund", on_crash="retry")
    [step] = workflow.to_dict()["spec"]["steps"]
    assert step["task"] == {"type": "charge", "on_crash": "fail"}
    assert step["compensate"]["task"] == {"type": "refund", "on_crash": "retry"}
