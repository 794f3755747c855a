package journal

import (
	"encoding/json"

	"quorus.invalid/go/quorusv1"
)

// An OlderStep is a step that an open run has in its checkpoint, by the number of its call. It is only read.
// A step without a result was running, or has failed.
type OlderStep struct {
	Name   string          `json:"name"`
	Result json.RawMessage `json:"result"`
}

const olderKey = "quorus.steps"

// ParseOlder returns the steps in a checkpoint. It returns false if the checkpoint is a value of the function.
func ParseOlder(checkpoint []byte) ([]OlderStep, bool) {
	var fields map[string]json.RawMessage
	var steps []OlderStep
	if json.Unmarshal(checkpoint, &fields) != nil || json.Unmarshal(fields[olderKey], &steps) != nil || steps == nil {
		return nil, false
	}
	return steps, true
}

// matchOlder returns the result that the checkpoint has for the call, or nil.
func (j *Journal) matchOlder(c *call, request Request) (*quorusv1.Payload, *Mistake) {
	// Only the calls of the function's own goroutine have the same numbers in each attempt.
	numbered := c.own && c.branch == j.root
	position := int(j.root.position)
	switch {
	case !numbered && position < len(j.config.Older):
		return nil, orderChanged("`%s` is called in another goroutine, but an earlier attempt recorded steps by their numbers", c.entry.Name)
	case !numbered || position > len(j.config.Older):
		return nil, nil
	}
	step := j.config.Older[position-1]
	if step.Name != request.Name {
		return nil, orderChanged("step %d is `%s`, but an earlier attempt recorded `%s` there", position, c.entry.Name, step.Name)
	}
	if step.Result == nil {
		return nil, nil
	}
	return &quorusv1.Payload{Data: step.Result}, nil
}
