package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	quorus "quorus.invalid/go"
)

// Rotation is the input of the workflow.
type Rotation struct {
	// Authority is the file with the certificate and the key that sign.
	Authority string `json:"authority"`
	// The first server is the canary.
	Servers []Server `json:"servers"`
	// SoakSeconds is how long only the canary has a new certificate.
	SoakSeconds float64 `json:"soak_seconds"`
}

// A Server reads its certificate and its key from a file.
type Server struct {
	Address string `json:"address"`
	File    string `json:"file"`
}

// Saved is the result of a step. The journal keeps it, so it names files, and has no private key.
type Saved struct {
	File   string
	Backup string
}

var rotate = quorus.NewTask("rotate-certificates", rotateAll, quorus.Repairable(), quorus.WithUndo(restore))

// rotateAll returns the serial number of the new certificate of each server.
func rotateAll(ctx context.Context, in Rotation) (map[string]string, error) {
	if len(in.Servers) == 0 {
		return nil, &quorus.TaskError{Type: "NoServers", Message: "the input has no servers", NonRetryable: true}
	}
	canary, others := in.Servers[0], in.Servers[1:]
	serial, err := rotateOne(ctx, in.Authority, canary)
	if err != nil {
		return nil, err
	}
	serials := map[string]string{canary.Address: serial}

	if err := quorus.Publish(ctx, "stage", "soaking"); err != nil {
		return nil, err
	}
	signal, aborted, err := quorus.ReceiveTimeout(ctx, time.Duration(in.SoakSeconds*float64(time.Second)), "abort")
	if err != nil {
		return nil, err
	}
	if aborted {
		return nil, &quorus.TaskError{Type: "Aborted", Message: "the reason is " + signal.Value.String(), NonRetryable: true}
	}

	futures := make([]*quorus.Future[string], len(others))
	for i, server := range others {
		futures[i] = quorus.Go(ctx, server.Address, func(ctx context.Context) (string, error) {
			return rotateOne(ctx, in.Authority, server)
		})
	}
	var failures []error
	for i, future := range futures {
		serials[others[i].Address], err = future.Wait(ctx)
		failures = append(failures, err)
	}
	return serials, errors.Join(failures...)
}

func rotateOne(ctx context.Context, authority string, server Server) (string, error) {
	// The undo is recorded before the certificate changes. So it also runs if the worker dies during that change.
	_, err := quorus.StepWithUndo(ctx, "save "+server.Address, func(ctx context.Context) (Saved, error) {
		return save(ctx, server)
	}, restore)
	if err != nil {
		return "", err
	}
	installed, err := quorus.Step(ctx, "install "+server.Address, func(ctx context.Context) (string, error) {
		quorus.Logger(ctx).Info("installing a certificate", "server", server.Address)
		return issue(authority, server)
	})
	if err != nil {
		return "", err
	}
	return installed, quorus.Do(ctx, "verify "+server.Address, func(ctx context.Context) error {
		serial, err := servedSerial(ctx, authority, server.Address)
		if err == nil && serial != installed {
			return &quorus.TaskError{Type: "StaleCertificate", Message: server.Address + " still serves " + serial}
		}
		return err
	})
}

// save may be called twice, if the worker dies before the result is recorded.
// The name of the backup is the same each time, and a backup is never replaced.
func save(ctx context.Context, server Server) (Saved, error) {
	key := sha256.Sum256([]byte(quorus.Info(ctx).IdempotencyKey))
	backup := fmt.Sprintf("%s.%x.old", server.File, key[:6])
	if err := os.Link(server.File, backup); err != nil && !errors.Is(err, fs.ErrExist) {
		return Saved{}, err
	}
	return Saved{File: server.File, Backup: backup}, nil
}

// restore may be called twice, too. So it keeps the backup.
var restore = quorus.NewUndo("restore", func(ctx context.Context, saved Saved, _ Rotation) error {
	if quorus.Undoing(ctx).InDoubt {
		// Without the result of `save`, the certificate was not changed.
		return nil
	}
	old, err := os.ReadFile(saved.Backup)
	if err != nil {
		return err
	}
	return replaceFile(saved.File, old)
})
