// This worker rotates the TLS certificates of servers. With the arguments `servers FOLDER`, it runs three such servers.
package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	quorus "quorus.invalid/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, args []string) error {
	switch {
	case len(args) == 0:
		worker, err := quorus.NewWorker(quorus.WorkerConfig{Concurrency: 10}, rotate)
		if err != nil {
			return err
		}
		return worker.Run(ctx)
	case len(args) == 2 && args[0] == "servers":
		rotation, err := startServers(ctx, args[1])
		if err != nil {
			return err
		}
		input, err := json.Marshal(rotation)
		if err != nil {
			return err
		}
		if err := replaceFile(filepath.Join(args[1], "input.json"), input); err != nil {
			return err
		}
		<-ctx.Done()
		return nil
	}
	return fmt.Errorf("usage: %s [servers FOLDER]", os.Args[0])
}

// startServers starts three servers on free ports, which run until ctx ends. Each handshake reads the server's file.
func startServers(ctx context.Context, folder string) (Rotation, error) {
	rotation := Rotation{Authority: filepath.Join(folder, "authority.pem"), SoakSeconds: 10}
	if err := createAuthority(rotation.Authority); err != nil {
		return rotation, err
	}
	for i := range 3 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return rotation, err
		}
		context.AfterFunc(ctx, func() { listener.Close() })
		server := Server{Address: listener.Addr().String(), File: filepath.Join(folder, fmt.Sprintf("server-%d.pem", i+1))}
		if _, err := issue(rotation.Authority, server); err != nil {
			return rotation, err
		}
		config := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return load(server.File) }}
		go http.Serve(tls.NewListener(listener, config), http.NotFoundHandler())
		rotation.Servers = append(rotation.Servers, server)
	}
	return rotation, nil
}
