"""A definition of Argo is imported, and runs as pods."""

import json

from workers import BUSYBOX, create

DEFINITION = """
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata: {name: stock}
spec:
  entrypoint: main
  arguments: {parameters: [{name: shop, value: north}]}
  templates:
    - name: main
      dag:
        tasks:
          - {name: list, template: list}
          - {name: strict, template: strict}
          - name: count
            depends: list && (strict.Succeeded || strict.Failed)
            template: count
            withParam: "{{tasks.list.outputs.result}}"
            arguments:
              parameters: [{name: shelf, value: "{{item.shelf}}"}]
              artifacts: [{name: tool, from: "{{tasks.list.outputs.artifacts.tool}}"}]
      outputs:
        parameters:
          - {name: lines, valueFrom: {parameter: "{{tasks.count.outputs.parameters.line}}"}}
          - {name: strict, valueFrom: {parameter: "{{tasks.strict.status}}"}}
    - name: list
      script:
        image: IMAGE
        command: [sh]
        source: |
          echo 'this is no part of the result' >&2
          printf '#!/bin/sh\\necho "$1 $UNIT"' >/tool
          echo '[{"shelf": 1}, {"shelf": "b"}]'
      outputs: {artifacts: [{name: tool, path: /tool}]}
    - name: strict
      script: {image: IMAGE, command: [sh], source: "set -e; false; touch /made"}
      outputs: {artifacts: [{name: made, path: /made}]}
    - name: count
      inputs:
        parameters: [{name: shelf}]
        artifacts: [{name: tool, path: /opt/tools/count, mode: 0755}, {name: absent, path: /absent, optional: true}]
      container:
        image: IMAGE
        command: [sh, -c]
        args: ['test ! -e /absent && /opt/tools/count "{{workflow.parameters.shop}}/{{inputs.parameters.shelf}}" >/line']
        env: [{name: UNIT, valueFrom: {secretKeyRef: {name: units, key: unit}}}]
      outputs: {parameters: [{name: line, valueFrom: {path: /line}}]}
"""


def test_an_imported_definition_passes_results_files_and_secrets_between_pods(cluster, pods, image, tmp_path):
    cluster.serve()
    create(pods.namespace, "Secret", "units", stringData={"unit": "boxes"})
    cluster.quorus("import", "argo", "-", "--to", tmp_path / "to", input=DEFINITION.replace("IMAGE", BUSYBOX))
    cluster.quorus("apply", "-f", tmp_path / "to/definitions")
    storage = tmp_path / "files"
    storage.mkdir()
    storage.chmod(0o777)
    files = {"name": "files", "volumeMounts": [{"name": "storage", "mountPath": str(storage)}]}
    template = {"spec": {"volumes": [{"name": "storage", "hostPath": {"path": str(storage)}}], "containers": [files]}}
    (tmp_path / "template.json").write_text(json.dumps(template))
    pods.worker("--template", tmp_path / "template.json", "--files-image", image, "--files", storage, "--profiles", tmp_path / "to/profiles")
    cluster.quorus("start", "stock", "--id", "stock", "--input", json.dumps({"shop": "$(id)"}))
    output = cluster.end("stock", "succeeded")["output"]
    assert (json.loads(output["lines"]), output["strict"]) == (["$(id)/1 boxes", "$(id)/b boxes"], "Failed")
