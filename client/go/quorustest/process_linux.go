package quorustest

import (
	"os/exec"
	"syscall"
)

// endWithParent stops the cluster if the test panics or is killed.
func endWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
