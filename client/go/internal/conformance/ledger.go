package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"os"
	"time"

	"golang.org/x/sys/unix"

	quorus "quorus.invalid/go"
)

// ledger is the file from which a game day learns what the attempts did.
type ledger struct {
	file    *os.File
	worker  *quorus.Worker
	process string
}

func openLedger(path string) (l *ledger, err error) {
	l = &ledger{process: rand.Text()}
	if path != "" {
		l.file, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	}
	return l, err
}

func (l *ledger) write(ctx context.Context, event string, fields map[string]any) error {
	if l.file == nil {
		return nil
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return err
	}
	info := quorus.Info(ctx)
	entry := map[string]any{
		"event": event, "namespace": info.Namespace, "run_id": info.RunID, "run_uid": info.RunUID, "step": info.Step,
		"attempt": info.Attempt, "token": info.Token, "worker": l.worker.Name() + "/" + l.process,
		"time_ms": time.Now().UnixMilli(), "mono_us": now.Nano() / 1000,
	}
	maps.Copy(entry, fields)
	if err := json.NewEncoder(l.file).Encode(entry); err != nil {
		return err
	}
	return l.file.Sync()
}

func digest(value any) string {
	text, _ := jsonv2.Marshal(value, jsonv2.Deterministic(true))
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

type plan struct {
	Ms                  int64
	Effects             int
	Checkpoint, Release bool
	FailAttempts        int  `json:"fail_attempts"`
	FailForGood         bool `json:"fail_for_good"`
	NothingDone         bool `json:"nothing_done"`
}

// work is the task of game days.
func (l *ledger) work(ctx context.Context, input quorus.Value) (any, error) {
	var whole any
	var p plan
	if err := errors.Join(input.Decode(&whole), input.Decode(&p)); err != nil {
		return nil, err
	}
	if err := l.write(ctx, "begin", map[string]any{"input_sha256": digest(whole)}); err != nil {
		return nil, err
	}
	effects, err := l.parts(ctx, p)
	output := map[string]any{"of": digest(whole)}
	isLost := errors.Is(context.Cause(ctx), quorus.ErrLeaseLost)
	end := map[string]any{"outcome": "failed"}
	switch attempt := quorus.Info(ctx).Attempt; {
	case err != nil && ctx.Err() != nil:
		if end["outcome"], err = "cancelled", ctx.Err(); effects == 0 && !isLost {
			err = quorus.ErrNothingDone
		}
	case err != nil:
	case p.Release && attempt == 1:
		end["outcome"], err = "released", quorus.ErrReleased
	case attempt <= p.FailAttempts || p.FailForGood:
		err = &quorus.TaskError{Type: "Planned", Message: "as planned", NonRetryable: attempt > p.FailAttempts, NothingDone: p.NothingDone}
	default:
		end["outcome"], end["output_sha256"] = "succeeded", digest(output)
	}
	if isLost {
		end = map[string]any{"outcome": "lost"}
	}
	return output, errors.Join(err, l.write(ctx, "end", end))
}

// parts returns how many effects it has written.
func (l *ledger) parts(ctx context.Context, p plan) (effects int, err error) {
	parts := p.Effects + 1
	for part := range parts {
		if part > 0 {
			if err := l.write(ctx, "effect", nil); err != nil {
				return effects, err
			}
			effects++
		}
		if p.Checkpoint && part == parts/2 {
			if err := quorus.Checkpoint(ctx, map[string]int{"part": part}); err != nil {
				return effects, err
			}
		}
		quorus.Progress(ctx)
		if err := pause(ctx, time.Duration(p.Ms)*time.Millisecond/time.Duration(parts)); err != nil {
			return effects, err
		}
	}
	return effects, nil
}
