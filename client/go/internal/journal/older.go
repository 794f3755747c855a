package journal

import (
	"bytes"
	"encoding/json"
	"slices"

	"quorus.invalid/go/quorusv1"
)

// An OlderStep is a step in a checkpoint, where a cluster before format 5 keeps it by the number of its call.
// A step without a result was running, or has failed.
type OlderStep struct {
	Name   string          `json:"name"`
	Result json.RawMessage `json:"result,omitempty"`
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

// EncodeOlder returns the checkpoint with these steps.
func EncodeOlder(steps []OlderStep) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(map[string][]OlderStep{olderKey: steps})
	return bytes.TrimSpace(buffer.Bytes()), err
}

// matchOlder returns the result that the checkpoint has for the call, or nil.
func (j *Journal) matchOlder(c *call, request Request) (*quorusv1.Payload, *Mistake) {
	// Only the calls of the function's own goroutine have the same numbers in each attempt.
	numbered := c.own && c.branch == j.root
	position := int(j.root.position)
	if !j.config.HasJournal {
		const remedy = "needs a cluster of format 5: upgrade all its nodes"
		switch {
		case request.Wait != nil:
			return nil, Invalid("a wait %s", remedy)
		case request.Kind == quorusv1.JournalKind_JOURNAL_KIND_PUBLISH:
			return nil, Invalid("Publish %s", remedy)
		case request.Undo != "":
			return nil, Invalid("an undo %s", remedy)
		case !numbered || request.Execute == nil:
			return nil, Invalid("a step in another goroutine, or a race, %s", remedy)
		case position > len(j.older):
			j.older = append(j.older, OlderStep{Name: request.Name})
		}
	}
	switch {
	case !numbered && position < len(j.config.Older):
		return nil, orderChanged("`%s` is called in another goroutine, but an earlier attempt recorded steps by their numbers", c.entry.Name)
	case !numbered || position > len(j.older):
		return nil, nil
	}
	step := j.older[position-1]
	if step.Name != request.Name {
		return nil, orderChanged("step %d is `%s`, but an earlier attempt recorded `%s` there", position, c.entry.Name, step.Name)
	}
	if step.Result == nil {
		return nil, nil
	}
	return &quorusv1.Payload{Data: step.Result}, nil
}

// olderWith adds results, and returns the steps up to the last one that has a result.
func (j *Journal) olderWith(entries []*Entry) []OlderStep {
	for _, entry := range entries {
		j.older[entry.Call-1].Result = entry.Value.Data
	}
	length := len(j.older)
	for j.older[length-1].Result == nil {
		length--
	}
	return slices.Clone(j.older[:length])
}
