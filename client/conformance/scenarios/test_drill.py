"""`quorus drill` gives the same results with each library."""

import json
import shlex

import pytest

from harness import PROGRAMS, run

# The system recognises a repetition of `keyed`, but not one of `blind`. An undo removes all effects of its step.
OBSERVE = """awk '$1 == "undo" { delete count[$2]; next } { count[$1] = $1 == "blind" ? count[$1] + 1 : 1 }
END { for (name in count) print name, count[name] }' notes | sort"""


@pytest.mark.slow
def test_a_drill_finds_the_mistakes_in_the_steps_of_a_function(library, tmp_path):
    calls = [
        {"step": "keyed", "add_undo": True},
        {"wait": 86_400_000},
        {"receive": ["go"]},
        {"step": "blind", "undo": True},
    ]
    given = {"notes": str(tmp_path / "notes"), "calls": calls}
    step = {"id": "f", "task": {"type": "durable", "queue": "chaos"}, "with": given}
    has_undo = library.name != "rust"
    if has_undo:
        step["compensate"] = {"task": {"type": "durable.undo", "queue": "chaos"}, "with": "${self.with}"}
    else:
        calls[0], calls[-1] = {"step": "keyed"}, {"step": "blind"}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "x"}, "spec": {"steps": [step]}}
    (tmp_path / "x.json").write_text(json.dumps(workflow))
    here = f"cd {shlex.quote(str(tmp_path))};"
    flags = ["--worker", shlex.join([*library.command, "worker"]), "--signal", "go", "--max-wait", "10ms"]
    flags += ["--reset", f"{here} : >notes", "--observe", f"{here} {OBSERVE}", *([] if has_undo else ["--only=repeat"])]
    ended = run([str(PROGRAMS / "quorus"), "drill", str(tmp_path / "x.json"), "-o", "json", *flags], {})

    assert ended.returncode == 1, ended.stderr + ended.stdout
    report = json.loads(ended.stdout)
    rows = {row["step"]: (row["safe_to_repeat"], row["undone"], row["undo_safe_to_repeat"]) for row in report["steps"]}
    found = [finding["title"] for finding in report["findings"]]
    if has_undo:
        assert (rows["f(keyed)"], rows["f(blind)"]) == (("yes", "yes", "yes"), ("no", "no", "yes")), ended.stdout
        assert found == ["f(blind) is not safe to repeat", "f(blind) is not undone"], ended.stdout
        assert "add_undo" in report["findings"][1]["remedy"]
    else:
        assert (rows["f(keyed)"][0], found) == ("yes", ["f(blind) is not safe to repeat"]), ended.stdout
