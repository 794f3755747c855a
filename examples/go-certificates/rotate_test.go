package main

import (
	"errors"
	"maps"
	"os"
	"testing"
	"time"

	quorus "quorus.invalid/go"
	"quorus.invalid/go/quorustest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func served(t *testing.T, rotation Rotation) map[string]string {
	serials := map[string]string{}
	for _, server := range rotation.Servers {
		serials[server.Address] = must(servedSerial(t.Context(), rotation.Authority, server.Address))
	}
	return serials
}

func TestTheWorkflowOnANode(t *testing.T) {
	cluster := quorustest.Start(t)
	cluster.Worker(t, rotate)
	client := cluster.Client(t)
	must(client.Apply(t.Context(), must(os.ReadFile("workflow.yaml"))))

	t.Run("each server gets a new certificate", func(t *testing.T) {
		rotation := must(startServers(t.Context(), t.TempDir()))
		rotation.SoakSeconds = 0
		before := served(t, rotation)
		var serials map[string]string
		if err := must(client.Start(t.Context(), "rotate-certificates", rotation)).Result(t.Context(), &serials); err != nil {
			t.Fatal(err)
		}
		for address, serial := range served(t, rotation) {
			if serial == before[address] || serial != serials[address] {
				t.Errorf("%s serves %s, and had %s; the run says %s", address, serial, before[address], serials[address])
			}
		}
	})

	t.Run("if one does not serve it, all get their old ones back", func(t *testing.T) {
		rotation := must(startServers(t.Context(), t.TempDir()))
		rotation.SoakSeconds = 0
		// This server does not read the file that the input names.
		rotation.Servers[2].File += ".unused"
		must(issue(rotation.Authority, rotation.Servers[2]))
		before := served(t, rotation)
		err := must(client.Start(t.Context(), "rotate-certificates", rotation)).Result(t.Context(), nil)
		if failed, ok := errors.AsType[*quorus.RunError](err); !ok || failed.Run.Failure.Type != "StaleCertificate" {
			t.Fatalf("got %v", err)
		}
		if after := served(t, rotation); !maps.Equal(after, before) {
			t.Errorf("they serve %v, and had %v", after, before)
		}
	})
}

func TestAnAbortRestoresTheCanary(t *testing.T) {
	rotation := must(startServers(t.Context(), t.TempDir()))
	rotation.SoakSeconds = 3600
	before := served(t, rotation)
	signals := []quorustest.Signal{{Name: "abort", Value: "old clients fail", After: 59 * time.Minute}}
	played := must(quorustest.Play(t.Context(), rotate, rotation, quorustest.PlayOptions{Signals: signals}))
	if played.Status != quorustest.Failed || len(played.Undone) != 1 || !maps.Equal(served(t, rotation), before) {
		t.Errorf("got %+v", played)
	}
}
