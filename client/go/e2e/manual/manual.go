// Package manual turns the samples of docs/go.md into a module, and runs them.
package manual

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"quorus.invalid/go/quorustest"
)

// Blocks returns the code blocks of a language in the manual's page.
func Blocks(t *testing.T, checkout, language string) (blocks []string) {
	page, err := os.ReadFile(filepath.Join(checkout, "docs/go.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllSubmatch(page, -1) {
		blocks = append(blocks, string(match[1]))
	}
	if len(blocks) == 0 {
		t.Fatalf("the page has no block of %s", language)
	}
	return blocks
}

// WriteSamples writes each sample to the file that its first line names, and returns their folder.
func WriteSamples(t *testing.T, checkout string) string {
	folder := t.TempDir()
	for _, block := range Blocks(t, checkout, "go") {
		first, code, _ := strings.Cut(block, "\n")
		name, ok := strings.CutPrefix(first, "// ")
		if !ok {
			t.Fatalf("a sample begins with %q, not with the name of its file", first)
		}
		Write(t, filepath.Join(folder, name), code)
	}
	return folder
}

// Write writes a file with its folders.
func Write(t *testing.T, path, text string) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func command(t *testing.T, folder string, env []string, args ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	inherited := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "QUORUS_") && !strings.HasPrefix(variable, "QUORUS_PROGRAMS=")
	})
	command.Dir, command.Env = folder, slices.Concat(inherited, []string{"CGO_ENABLED=0", "GOWORK=off"}, env)
	return command
}

// Run runs a command without cgo, and returns its output.
func Run(t *testing.T, folder string, env []string, args ...string) string {
	t.Helper()
	output, err := command(t, folder, env, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, output)
	}
	return string(output)
}

// RunSamples runs the tests and the programs in the module.
func RunSamples(t *testing.T, folder string) {
	if unformatted := Run(t, folder, nil, "gofmt", "-l", "."); unformatted != "" {
		t.Errorf("not formatted: %s", unformatted)
	}
	// Without debug information, the linker needs half the time.
	Run(t, folder, nil, "go", "test", "-ldflags=-s -w", "-vet=off", "-count=1", ".")
	Run(t, folder, nil, "go", "build", "-ldflags=-s -w", "-buildvcs=false", "-o", "bin/", "./worker", "./start")

	env := []string{"QUORUS_ENDPOINTS=" + quorustest.Start(t).Nodes[0].Endpoint, "HOME=" + folder, "XDG_CONFIG_HOME=" + folder}
	var log bytes.Buffer
	worker := command(t, folder, env, filepath.Join(folder, "bin/worker"))
	worker.Stderr = &log
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	if output := Run(t, folder, env, filepath.Join(folder, "bin/start")); output != "paid-17\n" {
		t.Errorf("start printed %q", output)
	}
	if err := worker.Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	if err := worker.Wait(); err != nil {
		t.Errorf("the worker: %v\n%s", err, &log)
	}
}
