"""Adapts the requests that schemathesis generates, and lets it read JSON lines."""

import json
import os
import zlib

import schemathesis

# What check.py has made. With random names alone, nearly every answer would be an error.
KNOWN = {
    "namespace": ["default"],
    "workflow": ["order"],
    "name": ["order"],
    "run_id": ["waiting", "succeeded", "failed"],
    "step": ["paid", "total"],
    "reason": ["a check"],
    "text": ["a check"],
    "queue": ["default"],
    "page_token": [""],
    "filter": [""],
    "run_uid": [""],
    "workflow_version": [0],
    "api_version": ["quorus/v1"],
}
# Nothing listens there.
NOWHERE = "http://127.0.0.1:9/"
STEPS = [{"id": "total", "set": "${100 / input.count}"}, {"id": "paid", "needs": ["total"], "if": "input.waits", "signal": {"name": "order"}}]
# A valid definition of each kind, by the method that applies it.
SPECS = {
    "WorkflowService/ApplyWorkflow": {"steps": STEPS, "output": "${input}"},
    "ScheduleService/ApplySchedule": {"cron": "0 0 1 1 *", "run": {"workflow": "order"}},
    "ScheduleService/ApplyCalendar": {"days": ["2026-12-24"]},
    "TriggerService/ApplyTrigger": {"auth": {"bearer": {"env": "ORDER_TOKEN"}}, "start": {"workflow": "order"}},
    "NotifierService/ApplyNotifier": {"on": ["late"], "to": [{"slack": {"url": NOWHERE}}]},
    "PolicyService/ApplyPolicy": {"at": "apply", "require": "workflow.name == 'order'", "message": "only orders", "mode": "warn"},
    "SecretService/ApplySecret": {"env": "QUORUS_SECRET_ORDER", "queues": ["default"]},
    "LimitService/ApplyLimit": {"rate": {"count": 10}},
    "SloService/ApplySlo": {"workflows": ["order"], "objective": 99.5, "window": "7d"},
    "SloService/ApplyMaintenance": {"workflows": ["order"], "cron": "0 2 1 1 *", "lasts": "2h"},
}


def definition(method):
    """The request that applies the definition."""
    kind = method.partition("/Apply")[2]
    return {kind.lower(): {"api_version": "quorus/v1", "kind": kind, "metadata": {"name": "order"}, "spec": SPECS[method]}}


def adapt(value, with_known_names, choice):
    if isinstance(value, list):
        return [adapt(item, with_known_names, choice) for item in value]
    if not isinstance(value, dict):
        return value
    value = {name: adapt(member, with_known_names, choice) for name, member in value.items()}
    for name, member in value.items():
        if with_known_names and name in KNOWN and not isinstance(member, dict):
            value[name] = KNOWN[name][choice % len(KNOWN[name])]
        elif name == "url":
            value[name] = NOWHERE
        elif name in ("slack", "pagerduty") and isinstance(member, dict):
            # Their default is a service on the internet.
            member["url"] = NOWHERE
        elif name == "min_revision" and isinstance(member, int):
            # A node waits for a revision that is still to come, and then rightly answers 503.
            value[name] = min(member, 1)
    return value


@schemathesis.hook
def before_call(context, case, kwargs):
    if not isinstance(case.body, dict):
        return
    choice = zlib.crc32(repr(case.body).encode())
    with_known_names = choice % 4 > 0
    body = case.body
    if with_known_names:
        request = case.operation.path.rpartition("/")[2] + "Request"
        fields = case.operation.schema.raw_schema["components"]["schemas"][request]["properties"]
        body = {name: "" for name in ("workflow", "name", "run_id", "step", "reason", "queue") if fields.get(name, {}).get("type") == "string"} | body
    body = adapt(body, with_known_names, choice)
    method = case.operation.path.removeprefix("/v1/")
    if method in SPECS and choice % 4 == 1:
        body |= definition(method)
    if method.startswith("BackupService/"):
        body |= {name: os.environ["BACKUP_URL"] for name in ("to", "url") if name in body}
    if method == "RunService/WatchRun" and body.get("run_id") in ("waiting", "failed"):
        # A watch ends only with its run, and other calls may have reopened the failed one.
        body["run_id"] = "succeeded"
    case.body = body


@schemathesis.deserializer("application/jsonl")
def lines(context, response):
    """The schema is that of one line, so the longest one is checked."""
    return json.loads(max(response.content.splitlines(), key=len))
