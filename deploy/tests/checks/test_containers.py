"""`quorus worker container` with podman and Docker, and `quorus worker pod` with Kubernetes."""

import json
import os
import shutil
import signal
import sys
from pathlib import Path

import pytest
from support import ROOT, run, until
from workers import BUSYBOX, COUNT, HOST, counted_once, create, free_ports, script


def test_a_step_gets_its_values_as_text_and_no_privileges(cluster, runtime):
    cluster.serve()
    runtime.worker()
    odd = "a; $(b) $$ 'c' \"d\"\n é"
    command = 'printf "%s|" "$ODD" "$PWD" "$QUORUS_STEP" "$${#SIGNING_KEY}" "$SIGNING_KEY"; grep -E "CapEff|NoNewPrivs" /proc/self/status'
    cluster.start("text", {"command": command, "workdir": "/tmp", "env": {"ODD": odd, "SIGNING_KEY": "${secrets.word}"}, "cpu": 0.2})
    cluster.start("list", {"command": ["echo", "$(HOME) $$"], "args": [1]})
    cluster.start("json", {"args": ["echo", '{"a": 1}']})
    assert cluster.end("text", "succeeded")["output"]["stdout"] == f"{odd}|/tmp|only|17|***|CapEff:\t{0:016}\nNoNewPrivs:\t1\n"
    assert cluster.end("list", "succeeded")["output"]["stdout"] == "$(HOME) $$ 1\n"
    assert cluster.end("json", "succeeded")["output"]["json"] == {"a": 1}
    until("nothing is left", lambda: not runtime.all())


def test_a_noisy_image_without_a_shell_has_the_same_results_as_a_command(cluster, runtime, image):
    cluster.serve()
    runtime.worker(*(["--files-image", image] if runtime.is_pods else []))
    cluster.worker("exec", "--queue=commands")
    write = 'echo warning >&2; echo "[1, 2]" >$QUORUS_RESULTS/parts; echo "é 1.2" >$QUORUS_RESULTS/version'
    results = {"parts": {"json": True}, "version": {}, "note": {"default": None}}
    cluster.start("container", {"command": write, "results": results})
    step = {"id": "only", "task": {"type": "exec", "queue": "commands"}, "with": {"command": write, "results": results}}
    cluster.start_steps("command", [step])
    for name in ["container", "command"]:
        assert cluster.end(name, "succeeded")["output"]["results"] == {"parts": [1, 2], "version": "é 1.2", "note": None}

    program = 'BEGIN { print "warning" > "/dev/stderr"; print "[3, 4]" > "/tmp/parts.json" }'
    given = {"image": "localhost/awk:test", "args": [program], "results": {"parts": {"path": "/tmp/parts.json", "json": True}}}
    each = {"in": "${steps.only.output.results.parts}", "steps": [{"id": "a", "set": "${item * 2}"}], "collect": "${steps.a.output}"}
    steps = [{"id": "only", "task": {"type": "quorus.container"}, "with": given}, {"id": "each", "needs": ["only"], "for_each": each}]
    cluster.start_steps("bare", steps, "${steps.each.output.items}")
    cluster.start("missing", {"command": ["true"], "results": {"a": {}}})
    cluster.start("link", {"command": "ln -s /etc/passwd $QUORUS_RESULTS/a", "results": {"a": {}}})
    cluster.start("far", {"command": "echo a >/tmp/a; ln -s /tmp/a $QUORUS_RESULTS/a", "results": {"a": {"default": "none"}}})
    assert cluster.end("bare", "succeeded")["output"] == [6, 8]
    assert cluster.failure("missing")["type"] == "OutputMissing"
    assert "root:x:0:0:root" not in json.dumps(cluster.end("link", "failed"))
    if str(getattr(runtime, "program", "")).endswith("podman"):
        assert cluster.end("far", "succeeded")["output"]["results"] == {"a": "a"}
    else:
        assert cluster.failure("far")["type"] == "InvalidResult"
    until("nothing is left", lambda: not runtime.all())


def test_the_steps_of_a_run_share_a_volume_that_stays_for_a_retry(cluster, runtime):
    cluster.serve()
    if runtime.is_pods:
        runtime.allow("persistentvolumeclaims", "create", "get", "list", "delete")
    runtime.worker("--run-volumes")
    runtime.worker("--queue=without")
    step = {"task": {"type": "quorus.container"}, "retry": {"max_attempts": 1}}
    make = {"image": BUSYBOX, "volume": "/work", "command": "ls -A /work; echo made >/work/a"}
    use = {"image": BUSYBOX, "volume": "/in", "command": "cat /in/a; test $QUORUS_ATTEMPT = 2"}
    steps = [{"id": "make", **step, "with": make}, {"id": "only", "needs": ["make"], **step, "with": use}]
    cluster.start_steps("retried", steps, "${steps.make.output.stdout + steps.only.output.stdout}")
    cluster.end("retried", "failed")
    cluster.start("other", make)
    assert cluster.end("other", "succeeded")["output"]["stdout"] == ""
    until("only the volume of the failed run is left", lambda: len(runtime.volumes()) == 1)
    cluster.quorus("runs", "retry", "retried")
    assert cluster.end("retried", "succeeded")["output"] == "made\n"
    cluster.start("refused", make, task={"type": "quorus.container", "queue": "without"})
    assert cluster.failure("refused")["type"] == "VolumeNotAllowed"
    until("no volume is left", lambda: not runtime.volumes())


def test_a_long_line_and_a_last_line_without_a_break_stay_as_they_are(cluster, runtime):
    cluster.serve()
    runtime.worker()
    cluster.start("lines", {"command": "head -c 100000 /dev/zero | tr '\\0' a; echo; echo; printf b; sleep 3; printf c"})
    assert cluster.end("lines", "succeeded")["output"]["stdout"] == "a" * 100_000 + "\n\nbc"


def test_an_engine_gives_a_step_its_profiles_and_nothing_of_its_own(cluster, engine, tmp_path):
    cluster.serve()
    (tmp_path / "profiles").mkdir()
    (tmp_path / "profiles/nobody.yaml").write_text("{namespaces: [default], run_options: [--user=1234]}")
    # Like podman 5 with cgroup v1, it warns at each call unless it is asked not to.
    warns = f'[ "$1" = --log-level=error ] || echo "time=$(date +%N) level=warning" >&2; exec {engine.program} "$@"'
    real, engine.program = engine.program, script(tmp_path / "engine", warns)
    engine.worker("--profiles", tmp_path / "profiles", FTP_PROXY="http://user:word@127.0.0.1:1")
    engine.program = real
    given = {"profiles": ["nobody"], "cpu": {"request": 0.1, "limit": 1}, "memory": {"request": "16MiB", "limit": "64MiB"}}
    cluster.start("own", {"command": 'echo "[$(id -u), \\"$FTP_PROXY\\"]"; sleep 3', **given})
    output = cluster.end("own", "succeeded")["output"]
    assert (output["json"], output["stderr"]) == ([1234, ""], "")


def test_a_user_without_rights_and_with_a_read_only_root_has_results_and_the_volume(cluster, engine, tmp_path):
    cluster.serve()
    (tmp_path / "profiles").mkdir()
    (tmp_path / "profiles/strict.yaml").write_text("{namespaces: [default], run_options: [--user=1234, --read-only, --env=A=profile]}")
    engine.worker("--profiles", tmp_path / "profiles", "--run-volumes")
    given = {"profiles": ["strict"], "volume": "/work", "env": {"A": "step"}, "results": {"a": {}}}
    cluster.start("strict", {"command": "echo $A >/work/a && cp /work/a $QUORUS_RESULTS", **given})
    assert cluster.end("strict", "succeeded")["output"]["results"] == {"a": "step"}
    until("no volume is left", lambda: not engine.volumes())


def test_try_runs_containers_and_leaves_nothing(cluster, engine, tmp_path):
    step = {"task": {"type": "quorus.container"}}
    make = {"id": "make", **step, "with": {"image": BUSYBOX, "volume": "/work", "command": "echo made >/work/a"}}
    use = {"image": BUSYBOX, "volume": "/work", "command": "cp /work/a $QUORUS_RESULTS", "results": {"a": {}}}
    spec = {"steps": [make, {"id": "only", "needs": ["make"], **step, "with": use}], "output": "${steps.only.output.results}"}
    workflow = {"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "tried"}, "spec": spec}
    assert json.loads(cluster.quorus("try", "-", "--engine", engine.program, input=json.dumps(workflow))) == {"a": "made"}
    assert not engine.all() and not engine.volumes()


def test_failures_have_types_and_keep_the_log(cluster, runtime):
    cluster.serve()
    runtime.worker()
    cluster.start("memory", {"command": "echo loading; sleep 1; exec dd if=/dev/zero of=/dev/null bs=200M count=1", "memory": "32MiB"})
    cluster.start("code", {"command": "echo broken >&2; exit 137", "memory": "32MiB"})
    cluster.start("program", {"command": ["missing"]})
    # Nothing listens at this port of the sandbox.
    cluster.start("image", {"image": "127.0.0.1:1/missing:1"})
    cluster.start("foreign", {"image": "elsewhere/busybox"})
    failures = {name: cluster.failure(name) for name in ["memory", "code", "program", "image", "foreign"]}
    types = ["OutOfMemory", "ExitCode", "CommandNotFound", "ImageUnavailable", "ImageNotAllowed"]
    assert [failure["type"] for failure in failures.values()] == types, failures
    assert "loading" in cluster.logs("memory") and failures["memory"]["details"]["stdout"] == "loading\n"
    until("nothing is left", lambda: not runtime.all())
    assert failures["code"]["message"] == "exit code 137: broken"


def test_a_retry_has_a_new_container(cluster, runtime):
    cluster.serve()
    runtime.worker()
    cluster.start("again", {"command": "test $QUORUS_ATTEMPT = 2"}, retry={"max_attempts": 2, "initial_interval": "1ms"})
    cluster.end("again", "succeeded")
    until("nothing is left", lambda: not runtime.all())


def test_a_retry_does_not_go_on_with_a_container_that_hangs(cluster, runtime):
    cluster.serve()
    runtime.worker()
    retry = {"max_attempts": 2, "initial_interval": "1ms"}
    cluster.start("hangs", {"command": "echo begun; test $QUORUS_ATTEMPT = 2 || sleep 600"}, heartbeat_timeout="5s", retry=retry)
    cluster.end("hangs", "succeeded")
    assert "QuorusHeartbeatTimeout" in cluster.quorus("runs", "history", "hangs")
    until("nothing is left", lambda: not runtime.all())


def test_a_cancelled_or_late_step_is_stopped(cluster, runtime):
    cluster.serve()
    runtime.worker()
    cluster.start("cancelled", {"command": COUNT})
    cluster.until_logged("cancelled", "line 2.")
    cluster.quorus("runs", "cancel", "cancelled")
    cluster.end("cancelled", "cancelled")
    assert "stopping" in cluster.logs("cancelled")
    cluster.start("late", {"command": ["sleep", "600"]}, attempt_timeout="10s")
    assert cluster.failure("late")["type"] == "QuorusAttemptTimeout"
    until("nothing is left", lambda: not runtime.all(), 30)


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_a_restarted_worker_finds_its_container_in_the_same_attempt(cluster, runtime, stop):
    cluster.serve("--lease=15s")
    worker = runtime.worker("--keep-running")
    cluster.start("long", {"command": COUNT})
    cluster.until_logged("long", "line 2.")
    worker.send_signal(stop)
    worker.wait()
    runtime.worker("--keep-running")
    # By then, the lease of 20 s that the first process had is over.
    cluster.until_logged("long", "line 50.")
    runtime.finish()
    counted_once(cluster.end("long", "succeeded")["output"]["stdout"])
    counted_once(cluster.logs("long"))
    assert cluster.step("long")["attempt"] == 1
    until("nothing is left", lambda: not runtime.all())


def test_a_worker_that_is_stopped_leaves_nothing_and_gives_its_task_back(cluster, runtime):
    cluster.serve()
    worker = runtime.worker("--shutdown-grace=1s")
    cluster.start("long", {"command": COUNT})
    cluster.until_logged("long", "line 2.")
    worker.terminate()
    assert worker.wait() == 0
    assert "released" in cluster.quorus("runs", "history", "long")
    until("nothing is left", lambda: not runtime.all(), 30)


@pytest.mark.parametrize("stop", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_without_its_worker_a_container_is_gone_before_the_next_attempt(cluster, engine, stop):
    cluster.serve("--lease=9s")
    worker = engine.worker()
    cluster.start("long", {"command": COUNT})
    cluster.until_logged("long", "line 2.")
    worker.send_signal(stop)
    until("the lease ends", lambda: "abandoned" in cluster.quorus("runs", "history", "long").lower())
    assert engine.names() == []
    until("nothing is left", lambda: not engine.all())
    worker.kill()


def test_a_step_that_was_cancelled_during_a_restart_is_compensated(cluster, engine):
    cluster.serve()
    worker = engine.worker()
    undo = {"task": {"type": "quorus.container"}, "with": {"image": BUSYBOX, "command": "echo undone"}}
    cluster.start("long", {"command": COUNT}, compensate=undo)
    cluster.until_logged("long", "line 2.")
    worker.kill()
    worker.wait()
    cluster.quorus("runs", "cancel", "long")
    engine.worker()
    cluster.end("long", "cancelled")
    assert "undone" in cluster.logs("long")
    until("nothing is left", lambda: not engine.all(), 60)


def test_the_next_worker_adopts_a_pod(cluster, pods, tmp_path):
    """With QUORUS_EARLIER, the program of an earlier release is the first worker."""
    cluster.serve()
    earlier = os.environ.get("QUORUS_EARLIER", cluster.programs / "quorus")
    first = cluster.spawn(earlier, "worker", "pod", "--allow-image=localhost/*", KUBECONFIG=str(pods.kubeconfig))
    cluster.start("long", {"command": COUNT, "env": {"A": "${secrets.word}"}})
    cluster.until_logged("long", "line 2.")
    assert "very-secret" not in pods.kubectl("get", pods.pod(), "--output=json")
    pods.worker("--state", tmp_path / "another")
    until("the worker has registered", lambda: "worker registered" in (tmp_path / "process-2.log").read_text())
    first.kill()
    cluster.until_logged("long", "which an earlier attempt has created")
    cluster.until_logged("long", "line 140.")
    pods.finish()
    counted_once(cluster.end("long", "succeeded")["output"]["stdout"])
    assert pods.created() == 1


def test_a_lost_answer_to_create_makes_one_pod(cluster, pods, tmp_path):
    cluster.serve()
    # Stands in for `quorus-kube`, and passes all on to the real one. It drops the answer to the first creation of a pod.
    (tmp_path / "bin").mkdir()
    shutil.copy(cluster.programs / "quorus", tmp_path / "bin")
    lost = tmp_path / "lost"
    script(tmp_path / "bin/quorus-kube", f'exec {sys.executable} {Path(__file__).with_name("lossy.py")} {cluster.programs}/quorus-kube {lost} "$@"')
    cluster.spawn(tmp_path / "bin/quorus", "worker", "pod", "--allow-image=localhost/*", KUBECONFIG=str(pods.kubeconfig))
    cluster.start("once", {"command": "echo $A", "env": {"A": "b"}})
    assert cluster.end("once", "succeeded")["output"]["stdout"] == "b\n"
    assert lost.exists() and pods.created() == 1 and cluster.step("once")["attempt"] == 1


def test_the_pod_of_a_run_that_was_cancelled_without_a_worker_is_gone_within_a_minute(cluster, pods, tmp_path):
    cluster.serve()
    worker = pods.worker()
    cluster.start("long", {"command": COUNT})
    cluster.until_logged("long", "line 2.")
    worker.kill()
    cluster.quorus("runs", "cancel", "long")
    pods.worker("--state", tmp_path / "another")
    until("the worker has registered", lambda: "worker registered" in (tmp_path / "process-2.log").read_text())
    until("the pod is gone", lambda: not [name for name in pods.all() if name.startswith("pod/")], 60)
    until("its Secret is gone", lambda: not pods.all())


def test_an_evicted_pod_fails_even_if_its_command_ends_in_order(cluster, pods, tmp_path):
    cluster.serve()
    template = {"spec": {"containers": [{"name": "step", "resources": {"limits": {"ephemeral-storage": "5Mi"}}}]}}
    (tmp_path / "template.json").write_text(json.dumps(template))
    pods.worker("--template", tmp_path / "template.json")
    cluster.start("drained", {"command": COUNT.replace("exit 1", "exit 0")})
    cluster.until_logged("drained", "line 2.")
    name = pods.pod().removeprefix("pod/")
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
    run("kubectl", "create", "--raw", f"/api/v1/namespaces/{pods.namespace}/pods/{name}/eviction", "--filename=-", input=eviction)
    assert cluster.failure("drained")["type"] == "Evicted"
    cluster.start("full", {"command": "head -c 20000000 /dev/zero >/tmp/large; sleep 600"})
    failure = cluster.failure("full")
    assert failure["type"] == "Evicted" and "ephemeral" in failure["message"], failure


def test_a_pod_without_room_says_why_and_fails_in_time(cluster, pods):
    cluster.serve()
    pods.worker("--start-timeout=5s")
    cluster.start("large", {"command": ["true"], "cpu": 1000})
    failure = cluster.failure("large")
    assert failure["type"] == "ContainerNotStarted" and "Insufficient cpu" in failure["message"], failure
    assert "Insufficient cpu" in cluster.logs("large")
    until("nothing is left", lambda: not pods.all())


def test_a_pod_worker_does_not_start_with_a_wrong_template_or_without_a_right(cluster, pods, tmp_path):
    (tmp_path / "template.yaml").write_text("spec: {nodeSelectr: {a: b}}")
    assert pods.worker("--template", tmp_path / "template.yaml").wait() == 1
    assert "nodeSelectr" in (tmp_path / "process-0.log").read_text()
    pods.kubectl("patch", "role", "worker", "--type=json", '--patch=[{"op": "remove", "path": "/rules/1"}]')
    assert pods.worker().wait() == 1
    assert "does not let the worker get pods/log in" in (tmp_path / "process-1.log").read_text()


def test_a_worker_in_a_pod_uses_its_account_and_gives_its_task_back_before_it_is_killed(cluster, pods, image):
    cluster.serve()
    arguments = ["quorus", "worker", "pod", "--endpoints", f"http://{HOST}:{cluster.port}", "--allow-image", BUSYBOX]
    spec = {"serviceAccountName": "worker", "restartPolicy": "Never", "containers": [{"name": "worker", "image": image, "args": arguments}]}
    create(pods.namespace, "Pod", "worker", spec=spec)
    cluster.start("long", {"command": ["sh", "-c", "echo begun; sleep 600"]})
    cluster.until_logged("long", "begun")
    pods.kubectl("delete", "pod", "worker")
    assert "released" in cluster.quorus("runs", "history", "long")
    until("nothing is left", lambda: not pods.all(), 30)


@pytest.mark.timeout(1800)
def test_a_gibibyte_passes_from_a_command_to_a_pod_in_bounded_memory(cluster, pods, s3, image, tmp_path):
    cluster.serve()
    create(pods.namespace, "Secret", "s3", stringData=s3)
    # A copy that held the file in memory would be killed. The step has another user than the copies.
    files, step = {"name": "files", "resources": {"requests": {"cpu": "600m"}, "limits": {"memory": "256Mi"}}}, {"name": "step", "securityContext": {"runAsUser": 1234}}
    (tmp_path / "template.json").write_text(json.dumps({"spec": {"containers": [files, step]}}))
    pods.worker("--template", tmp_path / "template.json", "--files-image", image, "--files-secret=s3")
    cluster.worker("exec", "--queue=commands")
    make = {"command": "head -c 1073741824 /dev/zero >out/large; echo small >out/small", "files": {"out": ["large", "small"]}}
    use = {"command": 'test -z "$AWS_ACCESS_KEY_ID" && wc -c <$QUORUS_IN/large >$QUORUS_OUT/size', "image": BUSYBOX}
    use["files"] = {"in": "${steps.make.output.files}", "out": ["size"]}
    back = {"command": "cat in/size", "files": {"in": "${steps.only.output.files}"}}
    steps = [
        {"id": "make", "task": {"type": "exec", "queue": "commands"}, "with": make},
        {"id": "only", "needs": ["make"], "task": {"type": "quorus.container"}, "with": use, "retry": {"max_attempts": 1}},
        {"id": "back", "needs": ["only"], "task": {"type": "exec", "queue": "commands"}, "with": back},
    ]
    cluster.start_steps("large", steps, {"size": "${steps.back.output.json}", "small": "${steps.make.output.files.small}"})
    output = cluster.end("large", "succeeded", 1500)["output"]
    assert output["size"] == 1 << 30

    small = output["small"]
    signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "quorus:quorus-secret", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
    run("curl", "-fsS", *signed, "-XPUT", "--data-binary", "other\n", small["url"].replace("s3:/", s3["AWS_ENDPOINT_URL"]))
    cluster.start("changed", {"command": ["true"], "files": {"in": {"a": small}}})
    cluster.start("foreign", {"command": ["true"], "files": {"in": {"a": {**small, "url": small["url"].replace("/default/", "/bank/")}}}})
    cluster.start("missing", {"command": ["true"], "files": {"out": ["a"]}})
    assert [cluster.failure(name)["type"] for name in ["changed", "foreign", "missing"]] == ["FileDamaged", "FileRefused", "OutputMissing"]


def test_the_example_makes_a_sheet_of_the_images_of_an_event(cluster, engine, tmp_path):
    example, uploads, (port,) = tmp_path / "example", tmp_path / "uploads", free_ports(1)
    shutil.copytree(ROOT / "examples/image-fan-out", example)
    (example / "trigger.yaml").write_text((example / "trigger.yaml").read_text().replace(":8098", f":{port}"))
    shutil.copytree(ROOT / "docs/operate/console", uploads)
    (uploads / "broken.png").write_text("no picture")
    # The sandbox has no registry, so this is what the Containerfile would build.
    run(engine.program, "import", "--change=USER nobody", os.environ["QUORUS_IMAGE_TOOLS_ROOT"], "localhost/image-tools:1")
    cluster.environment["UPLOAD_TOKEN"] = "example"
    cluster.serve()
    cluster.spawn("python3", "-m", "http.server", port, "--bind=127.0.0.1", "--directory", uploads)
    (tmp_path / "files").mkdir()
    flags = ["--queue=images", "--concurrency=4", "--allow-image=localhost/image-tools", "--price=usd=3.60/h", "--files", tmp_path / "files"]
    cluster.worker("container", "--engine", engine.program, *flags, "--run-option=--network=host")
    cluster.quorus("apply", "-f", example)
    event = json.dumps({"batch": "1", "images": ["now.png", "broken.png", "run.png"]})
    for _ in range(2):
        run("curl", "-fsS", f"http://127.0.0.1:{cluster.http_port}/hooks/default/images-uploaded", "-H", "Authorization: Bearer example", "-d", event)
    output = cluster.end("batch-1", "succeeded")["output"]
    assert (output["total"], output["failed"]) == (3, 1)
    cluster.quorus("runs", "files", "batch-1", "sheet", "--to", tmp_path)
    identify = [engine.program, "run", "--rm", "-i", "--network=none", "localhost/image-tools:1", "identify", "-format", "%m %w", "-"]
    with (tmp_path / "sheet/sheet.jpg").open("rb") as sheet:
        kind, width = run(*identify, stdin=sheet).split()
    assert kind == "JPEG" and 200 < int(width) <= 400
    report = json.loads(cluster.quorus("report", "-o", "json"))["total"]["current"]
    assert (report["runs"], report["items"]) == (1, 2) and report["usage_per_item"]["usd"] > 0
