package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	quorus "quorus.invalid/go"
)

var tasks = []quorus.AnyTask{
	quorus.NewTask("bench", unchanged[quorus.Value]),
	quorus.NewTask("echo", unchanged[any]),
	quorus.NewTask("fail", fail),
	quorus.NewTask("reveal", reveal),
	quorus.NewTask("hold", hold),
	quorus.NewTask("block", block),
}

func unchanged[T any](_ context.Context, input T) (T, error) { return input, nil }

func fail(_ context.Context, input struct {
	Type, Message string
	Retryable     bool
}) (any, error) {
	return nil, &quorus.TaskError{Type: input.Type, Message: input.Message, NonRetryable: !input.Retryable}
}

func reveal(ctx context.Context, input struct {
	Notes, Secret string
	Fail          bool
}) (any, error) {
	line, value := "the secret is "+input.Secret, map[string]string{"secret": input.Secret}
	quorus.Logger(ctx).Info(line)
	if err := errors.Join(note(input.Notes, input.Secret), quorus.Checkpoint(ctx, value)); err != nil {
		return nil, err
	}
	if input.Fail {
		return nil, &quorus.TaskError{Type: "Revealed", Message: line}
	}
	return value, nil
}

func hold(ctx context.Context, input struct{ Notes, Until string }) (int, error) {
	attempt := quorus.Info(ctx).Attempt
	if err := note(input.Notes, fmt.Sprint("begin ", attempt)); err != nil {
		return 0, err
	}
	if err := waitFor(ctx, input.Until); err != nil {
		return 0, errors.Join(err, note(input.Notes, fmt.Sprint("stopped ", attempt)))
	}
	return attempt, nil
}

// block ignores its context. Go has no event loop that it could block.
func block(ctx context.Context, input struct{ Ms int64 }) (int, error) {
	time.Sleep(time.Duration(input.Ms) * time.Millisecond)
	return quorus.Info(ctx).Attempt, nil
}

func note(path, line string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(line + "\n")
	return errors.Join(err, file.Close())
}

func waitFor(ctx context.Context, path string) error {
	for {
		if _, err := os.Stat(path); err == nil {
			return ctx.Err()
		}
		if err := pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

func pause(ctx context.Context, length time.Duration) error {
	select {
	case <-time.After(length):
	case <-ctx.Done():
	}
	return ctx.Err()
}
