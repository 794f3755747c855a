"""The .deb, on a new Debian whose first process is systemd."""

import re

import pytest
from machine import UNITS
from support import run, until


@pytest.mark.parametrize("package", ["quorus", "quorus-tools"])
def test_lintian_finds_no_error_and_no_warning(package, packages):
    (deb,) = packages.glob(f"{package}_*.deb")
    run("lintian", "--allow-root", "--fail-on", "error,warning", deb)


def test_the_deb_starts_nothing_and_then_runs_a_first_workflow(machine):
    assert "systemctl enable --now quorusd quorus-worker" in machine.install()
    assert (machine.show("ActiveState"), machine.show("UnitFileState")) == (["inactive"] * 2, ["disabled"] * 2)

    machine.sh("systemctl enable --now quorusd quorus-worker")
    machine.sh("quorus init first")
    assert "HELLO ADA" in machine.sh("""quorus start -f first/hello.yaml --input '{"name": "Ada"}' --watch""")
    assert machine.show("NRestarts") == ["0", "0"]


def test_the_units_are_hardened_and_commands_cannot_read_the_node(machine):
    machine.install()
    assert machine.sh("systemd-analyze verify --man=no quorusd.service quorus-worker.service 2>&1") == ""
    for unit in UNITS:
        assert float(re.search(r"exposure level .*: (\S+)", machine.sh(f"systemd-analyze security {unit}"))[1]) < 2.5

    machine.sh("systemctl start quorusd quorus-worker; mkdir -m 777 /srv/open")
    machine.start("id -un; touch ~/own; ls /var/lib/quorus; touch /srv/open/file; true", "--id=probe", "--wait")
    log = machine.sh("quorus runs logs probe")
    assert "quorus-worker" in log and "'/var/lib/quorus': Permission denied" in log and "'/srv/open/file': Read-only file system" in log
    machine.sh("test -f /var/lib/quorus-worker/own")


def test_an_upgrade_keeps_the_processes_and_a_purge_keeps_the_data(machine):
    machine.install()
    machine.sh("echo '# edited' >>/etc/quorus.toml; systemctl enable --now quorusd quorus-worker")
    machine.start("echo once >>attempts; until test -f go; do sleep 0.2; done", "--id=long")
    until("the command runs", lambda: machine.sh("cat /var/lib/quorus-worker/attempts", check=False))
    before = machine.show("MainPID")

    machine.sh("dpkg-deb --raw-extract /packages/quorus_*.deb next; sed -i '/^Version:/s/$/.1/' next/DEBIAN/control")
    machine.sh("dpkg-deb -Znone --build next /tmp/next.deb")
    assert "still runs its old version" in machine.sh("apt-get install --yes /tmp/next.deb")
    assert machine.sh("dpkg-query --showformat '${Version}' --show quorus").count(".") == 3
    assert machine.show("MainPID") == before and "0" not in before
    assert machine.sh("tail -n 1 /etc/quorus.toml") == "# edited"
    machine.sh("touch /var/lib/quorus-worker/go; quorus runs wait long --timeout 2m")
    assert machine.sh("cat /var/lib/quorus-worker/attempts") == "once"

    assert "The data in /var/lib/quorus is kept" in machine.sh("apt-get purge --yes quorus")
    assert machine.show("MainPID") == ["0", "0"]
    machine.install()
    assert "succeeded" in machine.sh("systemctl start quorusd; quorus runs get long --timeout 2m")


def test_a_unit_with_wrong_flags_is_not_restarted(machine):
    machine.install()
    machine.sh("echo NODE_FLAGS=--shards=0 >/etc/default/quorusd; echo WORKER_FLAGS=exce >/etc/default/quorus-worker")
    machine.sh("systemctl start quorusd quorus-worker", check=False)
    until("both units have failed", lambda: machine.show("ActiveState") == ["failed"] * 2)
    assert (machine.show("ExecMainStatus"), machine.show("NRestarts")) == (["2"] * 2, ["0"] * 2)
