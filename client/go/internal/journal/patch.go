package journal

import (
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"
)

// Patched reports whether the function takes the new way of a patch. After a refusal, the answer has no effect.
func (j *Journal) Patched(ctx context.Context, name string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	c, err := j.enter(ctx, "the patch "+name)
	if err != nil {
		return false
	}
	if !c.own || c.branch != j.root {
		_ = j.reject(c, Invalid("another goroutine asks for the patch `%s`. Ask in the function itself, and pass the answer on", name))
		return false
	}
	answer, known := j.patches[name]
	if !known {
		if answer = j.decidePatch(c, name); j.patches == nil {
			j.patches = map[string]bool{}
		}
		j.patches[name] = answer
	}
	return answer
}

func (j *Journal) decidePatch(c *call, name string) bool {
	expected := j.replay.expected(j.root.id)
	if index, recorded := j.replay.patches[name]; recorded {
		return !slices.ContainsFunc(expected, func(rec *record) bool { return rec.call == nil && rec.index < index })
	}
	if len(expected) > 0 && planted.carelessPatches {
		return true
	}
	if len(expected) > 0 || int(j.root.position) < len(j.config.Older) {
		return false
	}
	if !j.replay.done() {
		// Other branches may be about to make the remaining calls.
		j.asking = c
		ok := j.park(c, stateReplayed)
		if j.asking = nil; !ok {
			_ = j.refuse(c.goroutine)
		}
		if !ok || !j.replay.done() {
			return false
		}
	}
	j.recordPending(c.branch)
	j.add(&Entry{Kind: kindPatch, Name: name, After: uint32(j.got), StartedAt: timestamppb.New(j.config.Now())})
	j.barrier = len(j.entries)
	j.advance()
	return true
}
