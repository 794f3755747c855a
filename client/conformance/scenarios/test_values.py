"""Values pass between all libraries unchanged, and the cluster learns neither secrets nor encrypted fields."""

import json

import pytest

from harness import checked

ENCRYPTED = "{{quorus.encrypted:k1:"
CARD = {"number": "4111-1111", "limit": 2**53 + 1}


@pytest.fixture(scope="module")
def relay(suite):
    """A workflow that passes its input through a task of each library."""
    steps, value = [], "${input}"
    for library in suite.libraries:
        needs = [step["id"] for step in steps[-1:]]
        task = {"type": "echo", "queue": library.name}
        steps.append({"id": library.name, "needs": needs, "task": task, "with": value})
        value = f"${{steps.{library.name}.output}}"
    return suite.apply(steps, value)


def test_one_workflow_has_steps_in_all_libraries(suite, relay):
    value = {"order": 2**53 + 1}
    run_id = suite.start(suite.libraries[0], relay, value)
    assert suite.result(suite.libraries[-1], run_id) == {"status": "succeeded", "output": value}
    queues = {worker["name"]: worker["queues"] for worker in suite.cluster.read("workers", "list")["workers"]}
    steps = suite.cluster.read("runs", "describe", run_id)["steps"]
    assert [queues[step["worker"]] for step in steps] == [[library.name] for library in suite.libraries]


def test_numbers_and_texts_stay_exact(suite, relay, library):
    value = {
        "integers": [0, 2**53 - 1, 2**53 + 1, -(2**53) - 1, 2**63 - 1, -(2**63), 2**64 - 1],
        "fractions": [0.1, -2.5e-7, 1.7976931348623157e308],
        "texts": ["", "9007199254740993", 'é😀\u2028"\\\n\0', "${input}"],
        "others": [None, True, False, [], {}, {"__proto__": {"a": 1}}],
    }
    output = suite.result(library, suite.start(library, relay, value))["output"]
    # As texts, because Python finds `1 == 1.0 == True`.
    assert json.dumps(output, sort_keys=True) == json.dumps(value, sort_keys=True)


def test_a_value_of_two_mebibytes_stays_whole(suite, relay, library):
    # It fits only if no library escapes the letter, or adds white space.
    value = {"text": "é" + "x" * (2 * 1024 * 1024 - len('{"text":"é"}'.encode()))}
    is_same = suite.result(library, suite.start(library, relay, value)) == {"status": "succeeded", "output": value}
    assert is_same


def test_each_library_decrypts_what_each_other_has_encrypted(suite, library, tmp_path):
    notes, steps = tmp_path / "notes", []
    for other in suite.libraries:
        reads = {"notes": str(notes), "secret": f"{other.name} read ${{input.card}}"}
        steps.append({"id": f"{other.name}_reads", "task": {"type": "reveal", "queue": other.name}, "with": reads})
        steps.append({"id": other.name, "task": {"type": "echo", "queue": other.name}, "with": {"card": CARD}})
    workflow = suite.apply(steps, {other.name: f"${{steps.{other.name}.output.card}}" for other in suite.libraries})
    run_id = suite.start(library, workflow, {"card": "4242-4242"})
    # The repetition is accepted only if it is encrypted to the same text.
    suite.start(library, workflow, {"card": "4242-4242"}, run_id)

    assert suite.result(library, run_id)["output"] == {other.name: CARD for other in suite.libraries}
    assert sorted(notes.read_text().splitlines()) == sorted(f"{other.name} read 4242-4242" for other in suite.libraries)
    stored = suite.cluster.read("runs", "describe", run_id)
    assert all(value.startswith(ENCRYPTED) for value in [stored["input"]["card"], *stored["output"].values()])


@pytest.mark.parametrize("fail", [False, True], ids=["output", "failure"])
def test_a_task_gets_its_secret_and_the_cluster_does_not(suite, library, fail):
    task = suite.task("reveal", library.name, secret="${secrets.token}", fail=fail)
    run = task.ended()
    assert task.notes()[0] == suite.secret
    if fail:
        assert run["steps"][0]["failure"]["message"] == "the secret is ***"
    else:
        assert run["output"] == {"secret": "***"}
    logs = suite.cluster.quorus("runs", "logs", task.run_id)
    assert "the secret is ***" in logs
    # Workers with keys encrypt checkpoints.
    events = suite.cluster.read("runs", "history", task.run_id, "--keys", str(suite.keys))["events"]
    checkpoints = [event["payload"] for event in events if "checkpoint" in event["type"]]
    assert checkpoints[0] == {"secret": "***"}
    assert "rd-17" not in json.dumps([run, events, logs])


def test_a_definition_is_applied_from_yaml(suite, library):
    name = suite.name("yaml")
    steps = f"[{{id: only, task: {{type: bench, queue: {library.name}}}}}]"
    spec = f'{{steps: {steps}, output: ["${{steps.only.output}}"]}}'
    text = f"api_version: quorus/v1\nkind: Workflow\nmetadata: {{name: {name}}}\nspec: {spec}\n"
    checked(suite.call(library, "apply", stdin=text))
    assert suite.result(library, suite.start(library, name, {})) == {"status": "succeeded", "output": [None]}
