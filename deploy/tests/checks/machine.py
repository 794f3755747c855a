"""A new Debian whose first process is systemd."""

import json

from support import run

UNITS = ["quorusd", "quorus-worker"]


class Machine:
    """A container that has the packages in /packages, and nothing of the checkout."""

    def __init__(self, container):
        self.container = container

    def sh(self, script, *arguments, **options):
        return run("podman", "exec", "--interactive", "--workdir=/root", self.container, "sh", "-ec", script, *arguments, **options)

    def show(self, name):
        """A property of both units."""
        return [self.sh(f"systemctl show --value --property {name} {unit}") for unit in UNITS]

    def install(self):
        return self.sh("apt-get install --yes --reinstall /packages/quorus_*.deb")

    def start(self, script, *flags):
        """Starts a run whose only step executes the script."""
        step = {"id": "sh", "task": {"type": "exec"}, "with": {"command": script}}
        workflow = json.dumps({"api_version": "quorus/v1", "kind": "Workflow", "metadata": {"name": "script"}, "spec": {"steps": [step]}})
        return self.sh(f"quorus start --file - --timeout 2m {' '.join(flags)}", input=workflow)
