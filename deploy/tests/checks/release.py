"""A release of the Helm chart, as its operator handles it."""

import base64
import json
import os

from support import run, until


class Release:
    """The release `quorus` in a namespace. `quorus` runs outside of Kubernetes, and calls the Service."""

    def __init__(self, chart, namespace, programs, folder):
        self.chart, self.namespace, self.programs, self.folder = chart, namespace, programs, folder

    def kubectl(self, *words, **options):
        return run("kubectl", "--namespace", self.namespace, *words, **options)

    def get(self, name):
        return json.loads(self.kubectl("get", name, "--output=json", "--ignore-not-found") or "{}")

    def install(self, values):
        """Installs or upgrades the release, and waits until all is ready."""
        command = ["helm", "upgrade", "--install", "quorus", self.chart, "--namespace", self.namespace, "--wait", "--timeout=3m"]
        run(*command, "--values", "-", input=json.dumps(values))

    def uninstall(self):
        run("helm", "uninstall", "quorus", "--namespace", self.namespace, "--ignore-not-found", "--wait", "--cascade=foreground")

    def credential(self, name):
        """The path of a file with an entry of the release's Secret."""
        path = self.folder / name
        if not path.exists():
            path.write_bytes(base64.b64decode(self.get("secret/quorus-credentials")["data"][name]))
        return path

    @property
    def service(self):
        return f"quorus.{self.namespace}.svc.cluster.local"

    def address(self, pod):
        return f"quorus-{pod}.quorus-nodes.{self.namespace}.svc.cluster.local:7401"

    def quorus(self, *words, **options):
        environment = {
            "HOME": self.folder,
            "QUORUS_ENDPOINTS": f"https://{self.service}:7401",
            "QUORUS_CA_FILE": self.credential("ca.pem"),
            "QUORUS_KEY_FILE": self.credential("admin.key"),
        }
        return run(self.programs / "quorus", "--timeout=2m", *words, env=os.environ | environment, **options)

    def ask(self, *words):
        return json.loads(self.quorus(*words, "--output=json"))

    def nodes(self):
        """The numbers of the nodes, by their addresses."""
        return {node["address"]: int(node["node_id"]) for node in self.ask("cluster", "status")["nodes"]}

    def uid(self, pod):
        return self.get(f"pod/quorus-{pod}")["metadata"]["uid"]

    def until_replaced(self, pod, uid):
        """Waits until another pod of this name is ready."""

        def is_ready():
            found = self.get(f"pod/quorus-{pod}")
            conditions = {condition["type"]: condition["status"] for condition in found.get("status", {}).get("conditions", [])}
            return conditions.get("Ready") == "True" and found["metadata"]["uid"] != uid

        until(f"another pod quorus-{pod} is ready", is_ready, seconds=300)

    def delete_volume(self, pod):
        self.kubectl("delete", f"persistentvolumeclaim/data-quorus-{pod}", "--wait=false")
        self.kubectl("delete", f"pod/quorus-{pod}", "--wait=false")

    def logs(self):
        return self.kubectl("logs", "--selector=app.kubernetes.io/name=quorus", "--prefix", "--tail=40", "--ignore-errors", check=False)
