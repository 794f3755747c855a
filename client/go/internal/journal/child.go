package journal

import (
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"
)

const childrenMax = 1000

// StartChild starts the child run of request.Wait, and returns a branch whose value is the entry of its end.
// The end of ctx cancels the child. If the result has a failure, nothing was started.
func (j *Journal) StartChild(ctx context.Context, request Request) (*Branch, Result, error) {
	branch := &Branch{journal: j, name: request.Name}
	ctx, branch.cancel = context.WithCancel(ctx)
	j.mu.Lock()
	defer j.mu.Unlock()
	c, result, err := j.begin(ctx, request, branch)
	switch {
	case c == nil:
		return branch, result, err
	case ctx.Err() != nil:
		result, err = j.failed(c, ctx.Err())
		return branch, result, err
	case j.tidying:
		result, err = j.failed(c, context.Canceled)
		return branch, result, err
	}
	j.running--
	if mistake := j.startChild(c); mistake != nil || !j.acknowledged(c) {
		return nil, Result{}, j.reject(c, mistake)
	}
	return branch, Result{Entry: c.entry, journal: j}, nil
}

func (j *Journal) startChild(c *call) *Mistake {
	if len(j.children) >= childrenMax {
		return Invalid("`%s` begins while %d child runs are open. Wait for some of them first", c.entry.Name, childrenMax)
	}
	j.addBegin(c)
	return nil
}

// cancelChildren cancels the child runs whose contexts have ended. Code that may not fit the journal cancels none.
func (j *Journal) cancelChildren() {
	if j.tidying || j.returned || !j.replay.done() {
		return
	}
	for position, c := range j.children {
		// The stop of the attempt ends all contexts, so it is tested after them.
		if !c.cancelled && c.ctx.Err() != nil && j.refusal() == nil {
			c.cancelled = true
			j.add(&Entry{Kind: kindCancel, Name: c.entry.Name, Begin: position, StartedAt: timestamppb.New(j.config.Now())})
		}
	}
}

// awaitsChild reports whether a call waits for a child run that was started without a wait.
func (j *Journal) awaitsChild() bool {
	for _, c := range j.children {
		if c.future != nil && len(c.future.waiters) > 0 {
			return true
		}
	}
	return false
}

func (j *Journal) awaitedChildren() (positions []uint32) {
	for position, c := range j.children {
		_, waits := j.parked[c]
		// A cancelled child counts against the limit until the journal has its end.
		if waits || c.future != nil && len(c.future.waiters) > 0 || c.cancelled && len(j.children) >= childrenMax/2 {
			positions = append(positions, position)
		}
	}
	slices.Sort(positions)
	return positions
}
