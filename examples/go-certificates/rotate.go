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

// Installed is the result of a step. The journal keeps it, so it names files, and has no private key.
type Installed struct {
	File   string
	Backup string
	Serial string
}

var rotate = quorus.NewTask("rotate-certificates", rotateAll, quorus.WithUndo(restore))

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
	installed, err := quorus.StepWithUndo(ctx, "install "+server.Address, func(ctx context.Context) (Installed, error) {
		return install(ctx, authority, server)
	}, restore)
	if err != nil {
		return "", err
	}
	return installed.Serial, quorus.Do(ctx, "verify "+server.Address, func(ctx context.Context) error {
		serial, err := servedSerial(ctx, authority, server.Address)
		if err == nil && serial != installed.Serial {
			return &quorus.TaskError{Type: "StaleCertificate", Message: server.Address + " still serves " + serial}
		}
		return err
	})
}

// install may be called twice, if the worker dies before the result is recorded.
// The name of the backup is the same each time, and a backup is never replaced.
func install(ctx context.Context, authority string, server Server) (Installed, error) {
	key := sha256.Sum256([]byte(quorus.Info(ctx).IdempotencyKey))
	backup := fmt.Sprintf("%s.%x.old", server.File, key[:6])
	if err := os.Link(server.File, backup); err != nil && !errors.Is(err, fs.ErrExist) {
		return Installed{}, err
	}
	serial, err := issue(authority, server)
	if err != nil {
		return Installed{}, err
	}
	quorus.Logger(ctx).Info("installed a certificate", "server", server.Address, "serial", serial)
	return Installed{File: server.File, Backup: backup, Serial: serial}, nil
}

// restore may be called twice, too. So it keeps the backup.
var restore = quorus.NewUndo("restore", func(_ context.Context, installed Installed, _ Rotation) error {
	old, err := os.ReadFile(installed.Backup)
	if err != nil {
		return err
	}
	return replaceFile(installed.File, old)
})
