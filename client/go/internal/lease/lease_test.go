package lease

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"quorus.invalid/go/internal/vectors"
	"quorus.invalid/go/quorusv1"
)

const ms = time.Millisecond

type object = map[string]any

// recorder notes actions in the form of the vectors.
type recorder struct {
	actions    []any
	heartbeats []*quorusv1.Heartbeat
}

func (r *recorder) note(name string, fields object) {
	r.actions = append(r.actions, object{name: fields})
}

func (r *recorder) SendHeartbeat(h *quorusv1.Heartbeat) {
	r.heartbeats = append(r.heartbeats, h)
	var leases, checkpoints []string
	for _, lease := range h.Leases {
		leases = append(leases, string(lease))
	}
	fields := object{"id": h.Id, "leases": leases}
	for _, progress := range h.Progress {
		if progress.Checkpoint != nil {
			checkpoints = append(checkpoints, string(progress.Lease))
			fields["checkpoints"] = checkpoints
		}
	}
	r.note("send_heartbeat", fields)
}

func (r *recorder) SendOutcome(o *quorusv1.TaskOutcome) {
	result := o.ProtoReflect().WhichOneof(o.ProtoReflect().Descriptor().Oneofs().Get(0)).Name()
	r.note("send_outcome", object{"lease": string(o.Lease), "result": result})
}

func (r *recorder) Cancel(lease, _ string, grace time.Duration) {
	r.note("cancel", object{"lease": lease, "grace_ms": grace.Milliseconds()})
}

func (r *recorder) Stop(lease string, lost bool, grace time.Duration) {
	why := map[bool]string{true: "lost", false: "deadline"}[lost]
	r.note("stop", object{"lease": lease, "grace_ms": grace.Milliseconds(), "why": why})
}

func (r *recorder) Committed(lease string, number int) {
	r.note("committed", object{"lease": lease, "number": number})
}

func (r *recorder) Refused(lease string, number int, _ string) {
	r.note("refused", object{"lease": lease, "number": number})
}

func (r *recorder) Postponed(int) { r.actions = append(r.actions, "postponed") }

func (r *recorder) LeaveNode() { r.actions = append(r.actions, "leave_node") }

type times struct {
	Lease    time.Duration `json:"lease_ms"`
	Interval time.Duration `json:"heartbeat_interval_ms"`
}

type input struct {
	times
	Name          string `json:"lease"`
	ID            uint64
	HeartbeatID   uint64        `json:"heartbeat_id"`
	Grace         time.Duration `json:"grace_ms"`
	Number        int
	Renewed, Lost []string
}

func succeeded(lease string) *quorusv1.TaskOutcome {
	return &quorusv1.TaskOutcome{Lease: []byte(lease), Result: &quorusv1.TaskOutcome_Succeeded{Succeeded: &quorusv1.Payload{}}}
}

func TestLeaseVectors(t *testing.T) {
	var file struct {
		times
		Vectors []struct {
			Name  string
			Steps []struct {
				At             time.Duration `json:"at_ms"`
				Input, Actions json.RawMessage
			}
		}
	}
	vectors.Load(t, "leases.json", &file)
	for _, vector := range file.Vectors {
		t.Run(vector.Name, func(t *testing.T) {
			r := &recorder{}
			table := NewTable(r)
			table.Registered(0, file.Lease*ms, file.Interval*ms)
			for _, step := range vector.Steps {
				now := step.At * ms
				r.actions = []any{}
				for table.NextTick() < now {
					if table.Tick(table.NextTick()); len(r.actions) > 0 {
						t.Fatalf("before %v: %v", now, r.actions)
					}
				}
				if step.Input != nil {
					feed(t, table, r, now, step.Input, file.times)
				} else if table.NextTick() == now {
					table.Tick(now)
				}
				got, _ := json.Marshal(r.actions)
				if vectors.SameJSON(t, got, string(step.Actions)); t.Failed() {
					t.Fatalf("at %v", now)
				}
			}
		})
	}
}

func feed(t *testing.T, table *Table, r *recorder, now time.Duration, text []byte, usual times) {
	var word string
	var inputs map[string]input
	if json.Unmarshal(text, &word) == nil {
		inputs = map[string]input{word: {times: usual}}
	} else if err := json.Unmarshal(text, &inputs); err != nil {
		t.Fatal(err)
	}
	for kind, in := range inputs {
		switch kind {
		case "registered", "registered_with":
			table.Registered(now, in.Lease*ms, in.Interval*ms)
		case "disconnected":
			table.Disconnected()
		case "task":
			if table.Task(now, in.Name, 0) {
				r.note("start", object{"lease": in.Name})
			}
		case "cancel":
			table.Cancel(now, in.Name, "", in.Grace*ms)
		case "heartbeat_ack":
			table.HeartbeatAck(now, &quorusv1.HeartbeatAck{Id: in.ID, Renewed: asBytes(in.Renewed), Lost: asBytes(in.Lost)})
		case "outcome_ack":
			table.OutcomeAck(in.Name)
		case "checkpoint_refused":
			table.CheckpointRefused(in.Name, in.HeartbeatID, "")
		case "ended":
			table.Ended(succeeded(in.Name))
		case "checkpoint":
			table.Checkpoint(now, in.Name, Checkpoint{Number: in.Number, Value: &quorusv1.Payload{}})
		default:
			t.Fatalf("unknown input %s", kind)
		}
	}
}

func TestLongLogsLoseTheirMiddleAndPrecedeTheOutcome(t *testing.T) {
	r := &recorder{}
	table := NewTable(r)
	table.Registered(0, 40*time.Second, 5*time.Second)
	table.Task(0, "a", 0)
	for range 1000 {
		table.Log(0, "a", time.Time{}, strings.Repeat("x", 1000))
	}
	table.Ended(succeeded("a"))
	logs := r.heartbeats[0].Progress[0].Logs
	if len(logs) > 300 || logs[0].Number != 1 || logs[len(logs)-1].Number != 1000 {
		t.Errorf("got %d lines, the last one is %d", len(logs), logs[len(logs)-1].Number)
	}
	if len(r.actions) != 2 || r.actions[1].(object)["send_outcome"] == nil {
		t.Errorf("got %v", r.actions)
	}
}

func TestLargeCheckpointsAreSpreadOverHeartbeats(t *testing.T) {
	r := &recorder{}
	table := NewTable(r)
	value := &quorusv1.Payload{Data: make([]byte, 2<<20)}
	for i := range 6 {
		table.Task(0, fmt.Sprint(i), 0)
		table.Checkpoint(0, fmt.Sprint(i), Checkpoint{Number: 1, Value: value})
	}
	table.Registered(0, 40*time.Second, 5*time.Second)
	for table.NextTick() == 0 {
		table.Tick(0)
	}
	sent := 0
	for _, heartbeat := range r.heartbeats {
		if sent += len(heartbeat.Progress); proto.Size(heartbeat) > 5<<20 {
			t.Errorf("a heartbeat has %d bytes", proto.Size(heartbeat))
		}
	}
	if sent != 6 {
		t.Errorf("%d checkpoints were sent", sent)
	}
}
