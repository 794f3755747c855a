"""The paths of files, and the parameters of profiles, with podman, Docker and Kubernetes."""

import json

from workers import BUSYBOX, create


def step(name, given, *needs):
    return {"id": name, "needs": needs, "task": {"type": "quorus.container"}, "with": {"image": BUSYBOX, **given}, "retry": {"max_attempts": 1}}


def test_files_and_results_have_the_paths_that_an_image_expects(cluster, runtime, s3, image):
    cluster.serve()
    if runtime.is_pods:
        create(runtime.namespace, "Secret", "s3", stringData=s3)
    runtime.worker(*["--files-image", image, "--files-secret=s3"] * runtime.is_pods)
    script = "echo a >/data/tree/a; echo one >/out/deep/one; mkdir /tmp/x; echo two >/tmp/x/two; echo 7 >/var/report/count"
    paths = {"tree": "/data/tree/", "one": "/out/deep/one", "two": "/tmp/x/two", "maybe_a": "/out/deep/absent"}
    make = {"args": ["sh", "-ec", script], "files": {"out": ["tree", "one", "two", "maybe_*"], "paths": paths}}
    make["results"] = {"count": {"path": "/var/report/count"}}
    given = {name: f"${{steps.make.output.files.{name}}}" for name in ["tree", "one", "two"]} | {"none": None}
    paths = {"tree": "/src", "one": "/bin/one", "two": "/tmp/two", "none": "/none", "all": "/src/new/all"}
    script = "test ! -e /none; mkdir /src/new; cat /src/a /bin/one /tmp/two >/src/new/all"
    change = {"args": ["sh", "-ec", script], "files": {"in": given, "out": ["tree", "all"], "paths": paths}}
    read = {"command": "cd $QUORUS_IN; cat all tree/new/all", "files": {"in": "${steps.change.output.files}"}}
    steps = [step("make", make), step("change", change, "make"), step("only", read, "change")]
    cluster.start_steps("paths", steps, ["${steps.only.output.stdout}", "${steps.make.output.results.count}", "${size(steps.make.output.files)}"])

    cluster.start("text", {"args": ["cat", "/etc/app/a"], "files": {"in": {"a": {"text": "é\n"}}, "paths": {"a": "/etc/app/a"}}})
    assert cluster.end("text", "succeeded")["output"]["stdout"] == "é\n"
    output = {"out": ["a"], "paths": {"a": "/out/a"}}
    cluster.start("missing", {"args": ["true"], "files": output})
    cluster.start("link", {"args": ["ln", "-s", "/proc/self/environ", "/out/a"], "files": output})
    cluster.start("failed", {"args": ["sh", "-c", "echo kept >/out/a; exit 3"], "files": output})
    cluster.start("private", {"args": ["sh", "-c", "umask 077; echo key >/out/a"], "files": output})
    if runtime.is_pods:
        assert "give the pod one `runAsUser`" in cluster.failure("private")["message"]
    else:
        cluster.end("private", "succeeded")
    assert cluster.end("paths", "succeeded")["output"] == ["a\none\ntwo\n" * 2, "7", 3]
    assert "did not make /out/a" in cluster.failure("missing")["message"]
    # podman follows the link inside of the container, which has no processes any more.
    assert cluster.failure("link")["type"] in {"FileRefused", "OutputMissing"}
    assert cluster.failure("failed")["details"]["files"]["a"]["bytes"] == len("kept\n")


def test_the_schema_of_a_profile_bounds_what_a_step_puts_into_it(cluster, runtime, tmp_path):
    variables = [{"name": "TEAM", "value": "team-${input.team}"}, {"name": "NOTE", "value": "${input.note}"}]
    profile = {
        "namespaces": ["default"],
        "input_schema": {"properties": {"team": {"pattern": "^[a-z]+$"}, "note": {"default": "none"}}},
        "pod": {"spec": {"containers": [{"name": "step", "env": variables}]}},
        "run_options": [f"--env={variable['name']}={variable['value']}" for variable in variables],
    }
    (tmp_path / "profiles").mkdir()
    (tmp_path / "profiles/team.yaml").write_text(json.dumps(profile))
    cluster.serve()
    runtime.worker("--profiles", tmp_path / "profiles")
    note = "$(TEAM) $$ 'a', \"b\""
    for name, values in {"given": {"team": "shop", "note": note}, "refused": {"team": "../bank"}}.items():
        cluster.start(name, {"command": 'printf "%s" "$TEAM $NOTE"', "profiles": [{"name": "team", "with": values}]})
    assert cluster.end("given", "succeeded")["output"]["stdout"] == f"team-shop {note}"
    failure = cluster.failure("refused")
    assert failure["type"] == "ProfileNotAllowed" and "`team` does not match" in failure["message"], failure
