---
# Files without a `command`, a computed path, and an optional output that is missing.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: no-command
  annotations:
    expect: '{"output": {"out": "a\nb"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: name, value: report}]}
  templates:
    - name: main
      steps:
        - [{name: make, template: make}]
        - [{name: cat, templateRef: {name: tools, template: cat}, arguments: {artifacts: [{name: file, from: "{{steps.make.outputs.artifacts.folder}}"}]}}]
      outputs:
        parameters: [{name: out, valueFrom: {parameter: "{{steps.cat.outputs.parameters.out}}"}}]
        artifacts: [{name: folder, from: "{{steps.make.outputs.artifacts.folder}}"}]
    - name: make
      container: {image: IMAGE, args: [sh, -c, "mkdir -p /out/report; echo a >/out/report/1; echo b >/out/report/2"]}
      outputs: {artifacts: [{name: folder, path: "/out/{{workflow.parameters.name}}"}, {name: core, path: /tmp/core, optional: true}]}
---
# A start gives the folder that `no-command` has made. The command may change its mode.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: given-file
  annotations:
    expect: '{"output": {"out": "a\nb"}, "input": {"file_file": "FOLDER"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      inputs: {artifacts: [{name: file, path: /data/file}]}
      container: {image: IMAGE, command: [sh, -c, "chmod u+x /data/file/1 && cat /data/file/* >/tmp/out"]}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# An output is packed with the name of its folder, and an input is unpacked. The default repository is the same bucket.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: bucket
  annotations:
    expect: '{"output": {"out": "a\nb, tree/ tree/1 tree/2"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - [{name: make, template: make}]
        - [{name: read, template: read}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.read.outputs.parameters.out}}"}}]}
    - name: make
      container: {image: IMAGE, command: [sh, -c, "mkdir /tmp/tree; echo a >/tmp/tree/1; echo b >/tmp/tree/2"]}
      outputs:
        artifacts:
          - name: tree
            path: /tmp/tree
            s3:
              endpoint: ENDPOINT
              insecure: true
              bucket: files
              key: "argo/{{workflow.name}}.tgz"
              accessKeySecret: {name: s3, key: AWS_ACCESS_KEY_ID}
              secretKeySecret: {name: s3, key: AWS_SECRET_ACCESS_KEY}
    - name: read
      inputs:
        artifacts:
          - {name: tree, path: /tree, s3: {key: "argo/{{workflow.name}}.tgz"}}
          - {name: packed, path: /packed.tgz, archive: {none: {}}, s3: {key: "argo/{{workflow.name}}.tgz"}}
          - {name: absent, path: /absent, optional: true, s3: {key: argo/absent}}
      container:
        image: IMAGE
        command: [sh, -c, 'test ! -e /absent -a -z "$AWS_ACCESS_KEY_ID" && echo "$(cat /tree/*)," $(tar -tzf /packed.tgz | sed "s,^tree$,tree/,") >/tmp/out']
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# A failed step still writes its folder to S3, as single objects.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: report-of-failure
  annotations:
    expect: '{"output": {"out": "Failed: 1 test failed"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - [{name: test, template: test, continueOn: {failed: true}}]
        - [{name: cat, templateRef: {name: tools, template: cat}, arguments: {artifacts: [{name: file, s3: {key: argo/reports}}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.test.status}}: {{steps.cat.outputs.parameters.out}}"}}]}
    - name: test
      container: {image: IMAGE, command: [sh, -c, "mkdir /tmp/reports; echo 1 test failed >/tmp/reports/unit; exit 1"]}
      outputs: {artifacts: [{name: reports, path: /tmp/reports, archive: {none: {}}, s3: {key: argo/reports}}]}
---
# A text becomes a file without a `command`.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: raw
  annotations:
    expect: '{"output": {"out": "shop: north $HOME"}}'
spec:
  entrypoint: main
  arguments: {parameters: [{name: file, value: conf/shops/north.yaml}]}
  templates:
    - name: main
      inputs:
        artifacts:
          - name: settings
            path: /etc/app/settings
            raw: {data: "shop: {{=sprig.trimSuffix(sprig.ext(workflow.parameters.file), sprig.base(workflow.parameters.file))}} $HOME"}
      container: {image: IMAGE, args: [cp, /etc/app/settings, /tmp/out]}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# Repositories: with a login, with a branch as the revision, and with a tag outside of the only branch.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: repository
  annotations:
    expect: '{"output": {"out": "second, first, tagged"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      inputs:
        artifacts:
          - name: latest
            path: /latest
            git: {repo: SERVER/private/shop.git, usernameSecret: {name: git, key: user}, passwordSecret: {name: git, key: password}}
          - {name: old, path: /old, git: {repo: SERVER/shop.git, revision: release}}
          - {name: tag, path: /tag, git: {repo: SERVER/shop.git, singleBranch: true, branch: release, revision: v1}}
      container: {image: IMAGE, args: [sh, -c, 'test -d /latest/.git && echo "$(cat /latest/version), $(cat /old/version), $(cat /tag/version)" >/tmp/out']}
      outputs: {parameters: [{name: out, valueFrom: {path: /tmp/out}}]}
---
# Outputs that only their owner can read, and one that is a link.
apiVersion: argoproj.io/v1alpha1
kind: WorkflowTemplate
metadata:
  name: private
  annotations:
    expect: '{"output": {"out": "a key, its name"}}'
spec:
  entrypoint: main
  templates:
    - name: main
      steps:
        - [{name: make, template: make}]
        - [{name: cat, templateRef: {name: tools, template: cat}, arguments: {artifacts: [{name: file, from: "{{steps.make.outputs.artifacts.keys}}"}]}}]
      outputs: {parameters: [{name: out, valueFrom: {parameter: "{{steps.cat.outputs.parameters.out}}, {{steps.make.outputs.parameters.name}}"}}]}
    - name: make
      container: {image: IMAGE, command: [sh, -c, "umask 077; mkdir /tmp/keys; echo a key >/tmp/keys/one; echo its name >/tmp/real; ln -s real /tmp/name"]}
      outputs: {artifacts: [{name: keys, path: /tmp/keys}], parameters: [{name: name, valueFrom: {path: /tmp/name}}]}
