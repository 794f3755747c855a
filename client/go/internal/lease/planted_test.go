package lease

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// In wrong, PLANTED is true if the mistake is switched on, and RIGHT is the right code. So one build has all mistakes.
var mistakes = []struct{ name, right, wrong, finder string }{
	{
		"a new session renews leases",
		"if h.streams < maxStreams ||",
		"if PLANTED { h.deadline = now + t.leaseTime }; RIGHT",
		"a new session renews no lease",
	},
	{
		"an answer renews leases that it does not list",
		"h.checkpointSent = false\n\t\t\tt.heartbeatBy(lease, now+t.askAgain())",
		"RIGHT; if PLANTED { h.deadline = max(h.deadline, b.sentAt+t.leaseTime) }",
		"an answer renews only the leases that it lists",
	},
	{
		"a deadline drops an outcome",
		"case h.outcome != nil:",
		"case h.outcome != nil && !PLANTED:",
		"an outcome has no deadline",
	},
	{
		"a checkpoint is not sent on a new stream",
		"h.checkpointSent = false // The stream",
		"h.checkpointSent = h.checkpointSent && PLANTED //",
		"a checkpoint is sent again on a new stream",
	},
	{
		"the lease time of a new session is ignored",
		"t.leaseTime = cmp.Or(leaseTime, t.leaseTime)",
		"if now == 0 || !PLANTED { RIGHT }",
		"a shorter lease time of a new session ends leases sooner",
	},
	{
		"a cancel of an ended attempt gets no answer",
		"case h != nil && h.outcome != nil:",
		"RIGHT if PLANTED { return }",
		"a cancel of an attempt that has ended is answered with its outcome",
	},
	{
		"the margin before a deadline is fixed",
		"return min(t.leaseTime/30,",
		"if PLANTED { return time.Second }; RIGHT",
		"the attempt of a short lease is stopped a thirtieth of the lease time before its end",
	},
	{
		"a lease counts from the answer",
		"for _, lease := range ack.Renewed {",
		"if PLANTED { b.sentAt = now }; RIGHT",
		"a lease ends one lease time after the last acknowledged heartbeat was sent",
	},
	{
		"the first deadline is a whole lease time away",
		"t.held[lease] = h",
		"RIGHT; if PLANTED { h.deadline = now + t.leaseTime }",
		"before the first acknowledgement a lease ends three quarters of a lease time after its task came",
	},
	{"leases that are over are forgotten", "t.over[lease] = true", "t.over[lease] = !PLANTED", "a lease is executed once"},
	{
		"a lost lease goes on",
		"t.stop(string(lease), true, 0)",
		"if !PLANTED { RIGHT }",
		"a lost lease is stopped at once, and nothing is sent about it",
	},
	{
		"outcomes are not sent again",
		"t.report(h)\n\t\t\tcontinue",
		"if !PLANTED { t.report(h) }; continue",
		"an outcome is sent again on each session until it is acknowledged",
	},
}

func TestTheVectorsFindPlantedMistakes(t *testing.T) {
	program := buildWithMistakes(t)
	play := func(mistake string) (string, error) {
		command := exec.Command(program, "-test.run=^TestLeaseVectors$")
		command.Env = append(os.Environ(), "PLANTED="+mistake)
		output, err := command.CombinedOutput()
		return string(output), err
	}
	if output, err := play(""); err != nil {
		t.Fatalf("the vectors fail without a mistake: %v\n%s", err, output)
	}
	for _, m := range mistakes {
		if output, _ := play(m.name); !strings.Contains(output, "--- FAIL: TestLeaseVectors/"+strings.ReplaceAll(m.finder, " ", "_")+" ") {
			t.Errorf("%q does not find that %s:\n%s", m.finder, m.name, output)
		}
	}
}

func buildWithMistakes(t *testing.T) string {
	original, err := os.ReadFile("lease.go")
	if err != nil {
		t.Fatal(err)
	}
	source := strings.Replace(string(original), "import (", `import ("os";`, 1)
	for _, m := range mistakes {
		if strings.Count(source, m.right) != 1 {
			t.Fatalf("the rules have changed: plant this mistake in the new code: %s", m.name)
		}
		wrong := strings.NewReplacer("RIGHT", m.right, "PLANTED", fmt.Sprintf(`(os.Getenv("PLANTED") == %q)`, m.name)).Replace(m.wrong)
		source = strings.Replace(source, m.right, wrong, 1)
	}
	folder := t.TempDir()
	planted, overlay, program := filepath.Join(folder, "lease.go"), filepath.Join(folder, "overlay"), filepath.Join(folder, "program")
	replacement, _ := json.Marshal(object{"Replace": object{"lease.go": planted}})
	for path, data := range map[string][]byte{planted: []byte(source), overlay: replacement} {
		if err := os.WriteFile(path, data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-s", "-overlay", overlay, "-o", program)
	// The same setting as for the conformance program, so that the dependencies are not compiled again.
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return program
}
