"""Workflows built in code."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

import quorus
from quorus import Workflow, expr
from quorus._proto import v1
from quorus._workflow import fields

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


@pytest.mark.parametrize(
    ("typed", "message", "others"),
    [
        (fields.Retry, v1.RetryPolicy, set()),
        (fields.AnyStepFields, v1.Step, {"id", "needs", "group", "for_each", "repeat"}),
        (fields.CompensationFields, v1.Compensation, {"with", "task", "http", "gate", "emit"}),
        (fields.SpecFields, v1.WorkflowSpec, {"steps", "finally", "on_attention"}),
    ],
)
def test_the_typed_fields_are_those_of_the_language(typed, message, others):
    assert {name.removesuffix("_") for name in typed.__annotations__} | others == set(message.DESCRIPTOR.fields_by_name)
