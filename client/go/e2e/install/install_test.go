//go:build install

// Package install checks that a module outside of the checkout can use what is committed.
package install

import (
	"path/filepath"
	"strings"
	"testing"

	"quorus.invalid/go/e2e/manual"
)

func TestAnotherModuleUsesAClone(t *testing.T) {
	checkout, err := filepath.Abs("../../../..")
	if err != nil {
		t.Fatal(err)
	}
	clone := filepath.Join(t.TempDir(), "quorus")
	manual.Run(t, checkout, nil, "git", "clone", "--quiet", "--depth=1", "file://"+checkout, clone)
	folder := manual.WriteSamples(t, clone)
	commands := strings.ReplaceAll(manual.Blocks(t, clone, "sh")[0], "/path/to/quorus", clone)
	manual.Run(t, folder, nil, "sh", "-ec", commands)
	manual.RunSamples(t, folder)
}
