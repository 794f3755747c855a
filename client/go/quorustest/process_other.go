//go:build !linux

package quorustest

import "os/exec"

func endWithParent(*exec.Cmd) {}
