"""Plays the vectors of functions.json. The README explains their actions and facts."""

import json
import re
import threading
import time
from datetime import datetime
from functools import cached_property
from itertools import groupby

from harness import PATIENCE, PROGRAMS, checked, run, until

ENDED = ("succeeded", "failed", "cancelled", "terminated")
# How long logs and lists may lag behind the end of a run.
LAG_SECONDS = 10


class Crew:
    """A worker that several vectors share. It is killed when each of them has asked for that, or has ended."""

    def __init__(self, suite, library, queue, members=1, **later):
        """`later` are further variables for the worker after a kill."""
        self.queue, self._members, self._asking, self._kills = queue, members, 0, 0
        self._changed = threading.Condition()
        # A new process with the same name gets the tasks of the old one at once.
        name = suite.name("crew")
        self._start = lambda **variables: suite.worker(library, queue, QUORUS_WORKER_NAME=name, **variables)
        self._later = later

    def __enter__(self):
        self.worker = self._start()
        return self

    def __exit__(self, *_):
        self.worker.__exit__()

    def kill(self):
        with self._changed:
            kills = self._kills
            self._asking += 1
            self._kill_if_all_ask()
            self._changed.wait_for(lambda: self._kills > kills)

    def leave(self):
        with self._changed:
            self._members -= 1
            self._kill_if_all_ask()

    def _kill_if_all_ask(self):
        if self._asking and self._asking == self._members:
            self.worker.kill()
            self.worker = self._start(**self._later)
            self._asking, self._kills = 0, self._kills + 1
            self._changed.notify_all()


class Function:
    """The run of a vector, and what a script can do to it."""

    def __init__(self, suite, library, queue, vector):
        self.suite, self.cluster, self.library, self.queue = suite, suite.cluster, library, queue
        self.run_id = suite.name(f"{library.name}-function")
        self.vector = vector = json.loads(json.dumps(vector).replace('"LATE"', f'"{self.run_id}-late"'))
        self.folder = suite.folder / self.run_id
        self.folder.mkdir()
        self.notes = self.folder / "notes"
        self.notes.touch()
        calls = self._with_paths(vector["calls"])
        code = {"calls": calls} if vector.get("basic") else {"code": str(self.folder / "code")}
        self.input = {"notes": str(self.notes)} | code | vector.get("input", {})
        self.deploy(vector["calls"])
        self.apply(vector)

    def play(self, crew=None):
        script = self.vector.get("script", [])
        if not script or "signal_with_start" not in script[0]:
            self.start()
        try:
            for action in script:
                self.act(action, crew)
            self.wait_for(self.vector["expect"])
        except Exception as error:
            error.add_note(f"The run is {self.run_id}.")
            # A blocked function would keep the worker busy.
            run([str(PROGRAMS / "quorus"), "runs", "terminate", self.run_id], self.cluster.variables)
            raise

    def act(self, action, crew):
        match action:
            case {"wait_for": facts}:
                self.wait_for(facts)
            case {"deploy": calls}:
                self.deploy(calls)
            case {"open": gate}:
                (self.folder / gate).touch()
            case {"signal": name}:
                self.signal(name, action.get("value"))
            case {"signal_with_start": name, "id": signal_id, "value": value}:
                self.signal_with_start(name, signal_id, value)
            case {"ask": name, "value": value, "reply": reply}:
                assert self.ask(name, action.get("id"), value) == {"reply": reply}
            case {"ask": name, "value": value, "fails": True}:
                assert list(self.ask(name, action.get("id"), value)) == ["error"]
            case {"end_child": value}:
                (child,) = (child for child in Facts(self).child_runs if child["input"] == value)
                self.cluster.call("LifecycleService/SignalRun", run_id=child["run_id"], name="end", signal_id="end")
            case {"runs": "resume"}:
                self.resume()
            case {"runs": command, "refused": reason}:
                ended = run([str(PROGRAMS / "quorus"), "runs", *command.split(), self.run_id], self.cluster.variables)
                assert ended.returncode != 0 and reason in ended.stderr, f"{command}: {ended.stdout}{ended.stderr}"
            case {"runs": command, "shows": texts}:
                arguments = ["runs", command, self.run_id]
                until(f"`{command}` shows {texts}", lambda: holds("message", texts, self.cluster.quorus(*arguments)))
            case {"runs": command}:
                self.cluster.quorus("runs", *command.split(), self.run_id)
            case {"apply": child}:
                text = self.suite.definition(child, [{"id": "double", "set": "${input * 2}"}], "${steps.double.output}")
                self.cluster.call("WorkflowService/ApplyWorkflow", workflow=json.loads(text))
            case {"migrate": changes}:
                self.apply(changes)
                self.cluster.quorus("runs", "migrate", self.run_id)
            case {"replay": expected}:
                found = json.loads(checked(self.suite.call(self.library, "replay", self.run_id)))
                assert all(holds(name, value, found.get(name)) for name, value in expected.items()), found
            case {"worker": "kill" | "swap options"}:
                crew.kill()
            case _:
                raise ValueError(f"{action} is no action")

    def apply(self, changes):
        task_type = self.vector["type"]
        step = {
            "id": "main",
            "task": {"type": task_type, "queue": self.queue, "children": ["conformance-child"]},
            "with": "${input}",
            "retry": {"max_attempts": 2, "initial_interval": "10ms"},
            "compensate": {"task": {"type": f"{task_type}.undo", "queue": self.queue}, "with": "${input}"},
        }
        step["task"] |= changes.get("task", {})
        step = {name: value for name, value in (step | changes.get("step", {})).items() if value is not None}
        text = self.suite.definition(self.run_id, [step], "${steps.main.output}", **changes.get("workflow", {}))
        self.revision = self.cluster.call("WorkflowService/ApplyWorkflow", workflow=json.loads(text))["revision"]

    def start(self):
        names = dict.fromkeys(["workflow", "run_id", "request_id"], self.run_id)
        self.cluster.call("RunService/StartRun", **names, input=self.input, min_revision=self.revision)

    def _with_paths(self, calls):
        def with_paths(call):
            return call | {field: str(self.folder / call[field]) for field in ("until", "hold") if field in call}

        return json.loads(json.dumps(calls), object_hook=with_paths)

    def deploy(self, calls):
        # An attempt must never read half of the file.
        draft = self.folder / "draft"
        draft.write_text(json.dumps(self._with_paths(calls)))
        draft.replace(self.folder / "code")

    def signal(self, name, value):
        fields = {"name": name, "payload": value, "signal_id": self.suite.name("signal")}
        self.cluster.call("LifecycleService/SignalRun", run_id=self.run_id, **fields)

    def resume(self):
        """Ends the back-off of a blocked function, unless that has passed and the run has ended."""
        try:
            self.cluster.call("LifecycleService/ResumeRun", run_id=self.run_id)
        except RuntimeError as error:
            if "RUN_ENDED" not in str(error):
                raise

    def signal_with_start(self, name, signal_id, value):
        arguments = ["signal-with-start", self.run_id, self.run_id, name, signal_id]
        checked(self.suite.call(self.library, *arguments, stdin=json.dumps({"input": self.input, "value": value})))

    def ask(self, name, signal_id, value):
        arguments = ["ask", self.run_id, name, *([signal_id] if signal_id else [])]
        ended = self.suite.call(self.library, *arguments, stdin=json.dumps(value))
        assert ended.stdout, ended.stderr
        return json.loads(ended.stdout)

    def has_reached(self, **least):
        """Whether these counts are reached, or the run has succeeded. Fails if it does not go on."""
        facts = Facts(self)
        assert facts.status in ("running", "succeeded") and not facts.blocked_attempts, facts.story
        return facts.status == "succeeded" or all(getattr(facts, name) >= count for name, count in least.items())

    def wait_for(self, expected):
        """Waits until all these facts hold. Fails early if the run has ended, or is blocked again and again."""
        facts, pause = Facts(self), 0.1
        most_blocked, deadline = facts.blocked_attempts + 2, time.monotonic() + PATIENCE
        while any(facts.differences(expected)):
            if facts.status in ENDED:
                deadline = min(deadline, time.monotonic() + LAG_SECONDS)
            if facts.blocked_attempts > most_blocked or time.monotonic() > deadline:
                raise AssertionError("\n".join([*facts.differences(expected), facts.story]))
            time.sleep(pause)
            facts, pause = Facts(self), min(pause * 1.5, 1)


class Facts:
    """What a run shows at one moment. Each fact is read when it is first needed."""

    def __init__(self, function):
        self._function, self._call = function, function.cluster.call
        self._run = self._call("RunService/GetRun", run_id=function.run_id)["run"]
        self._step = next(step for step in self._run["steps"] if step["step"] == "main")
        self._journal = self._step.get("journal", {})
        self.status, self.output = self._run["status"], self._run.get("output")
        failure = self._run.get("failure") or self._step.get("failure", {})
        self.failure, self.message = failure.get("type"), failure.get("message", "")
        self.usage, self.unread = self._run.get("usage", {}), self._run.get("unread_signals", 0)
        self.round, self.blocked_attempts = self._journal.get("round", 0), self._journal.get("blocked", 0)
        self.entries = self._journal.get("length", 0)

    def differences(self, expected):
        for name, value in expected.items():
            found = getattr(self, name)
            wanted = [line for note in value for line in self._lines(note)] if name == "notes" else value
            if not holds(name, wanted, found):
                yield f"{name}: expected {str(wanted)[:2000]}, found {str(found)[:2000]}"

    def _lines(self, note):
        """The lines that an expected note stands for. A slower script lets more attempts block before its deploy."""
        if isinstance(note, str):
            return [note]
        return [note["each_blocked"] for event in self._ends if event["outcome"] == "blocked"]

    @property
    def story(self):
        return f"The run is {self.status}, after {self.attempts[-20:]}: {self.failure} {self.message}"

    @property
    def waiting(self):
        return self._step["status"] in ("waiting", "awaiting", "running") and not self.blocked_attempts

    @property
    def blocked(self):
        """True or false only if the run, its step and the filter agree."""
        listed = self._call("RunService/ListRuns", workflow=self._function.run_id, filter="blocked=true")
        views = [self._run.get("blocked", False), self.blocked_attempts > 0, "runs" in listed]
        return views[0] if len(set(views)) == 1 else views

    @property
    def notes(self):
        """The idempotency keys in them are numbered."""
        keys = {}

        def numbered(found):
            return f"{found[1]} key{keys.setdefault(found[2], len(keys) + 1)}"

        return re.sub(r"(?m)^(keyed\S*) (.+)$", numbered, self._function.notes.read_text()).splitlines()

    @property
    def sorted_notes(self):
        return sorted(self.notes)

    @cached_property
    def _ends(self):
        events = self._function.cluster.pages("RunService/GetRunHistory", "events", run_id=self._function.run_id)
        return [event for event in events if event["type"] == "attempt_ended" and event["step"] == "main"]

    @property
    def attempts(self):
        outcomes = groupby(event["outcome"] for event in self._ends)
        return [one for outcome, row in outcomes for one in ([outcome] if outcome == "blocked" else row)]

    @property
    def most_attempts(self):
        return len(self._ends)

    @property
    def same_deadline(self):
        """How many suspensions have the deadline of the last one. Workers may round it to milliseconds."""
        times = [datetime.fromisoformat(event["due_at"]) for event in self._ends if "due_at" in event]
        return sum(abs((time - times[-1]).total_seconds()) <= 0.002 for time in times)

    @cached_property
    def child_runs(self):
        listed = self._function.cluster.pages("RunService/ListRuns", "runs", filter=f"parent={self._function.run_id}")
        return [self._call("RunService/GetRun", run_id=one["run_id"], run_uid=one["run_uid"])["run"] for one in listed]

    @property
    def children(self):
        return sorted([child["input"], child["status"]] for child in self.child_runs)

    @property
    def published(self):
        read = ["runs", "journal", self._function.run_id, "main", "--published"]
        return {name: self._function.cluster.read(*read, name) for name in self._journal.get("published", [])}

    @property
    def logs(self):
        lines = self._call("LogService/GetRunLogs", run_uid=self._run["run_uid"], step="main").get("lines", [])
        return [line.get("text", "") for line in lines]


def holds(name, expected, found):
    match name:
        case "message":
            return all(part in (found or "") for part in expected)
        case "logs":
            return all(sum(part in line for line in found) == count for part, count in expected.items())
        case "most_attempts":
            return found <= expected
        case "same_deadline":
            return found >= expected
    return found == expected
