package main

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"time"
)

// A file has a certificate and its key, so one rename replaces both.
func load(file string) (*tls.Certificate, error) {
	pair, err := tls.LoadX509KeyPair(file, file)
	return &pair, err
}

func replaceFile(file string, data []byte) error {
	if err := os.WriteFile(file+".new", data, 0o600); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// create writes a new key with its certificate, and returns the serial number. Without a signer, it signs itself.
func create(file string, template *x509.Certificate, signer *tls.Certificate) (string, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return "", err
	}
	if signer == nil {
		signer = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().AddDate(0, 0, 45)
	signed, err := x509.CreateCertificate(rand.Reader, template, signer.Leaf, public, signer.PrivateKey)
	if err != nil {
		return "", err
	}
	certificate, err := x509.ParseCertificate(signed)
	if err != nil {
		return "", err
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return "", err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed})
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	return certificate.SerialNumber.Text(16), replaceFile(file, text)
}

func createAuthority(file string) error {
	name := pkix.Name{CommonName: "Example authority"}
	_, err := create(file, &x509.Certificate{Subject: name, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, nil)
	return err
}

// issue gives the server a new certificate.
func issue(authority string, server Server) (serial string, err error) {
	signer, err := load(authority)
	if err != nil {
		return "", err
	}
	host, _, err := net.SplitHostPort(server.Address)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: host}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = []net.IP{ip}
	} else {
		template.DNSNames = []string{host}
	}
	return create(server.File, template, signer)
}

// servedSerial connects like a client of the server.
func servedSerial(ctx context.Context, authority, address string) (string, error) {
	signer, err := load(authority)
	if err != nil {
		return "", err
	}
	roots := x509.NewCertPool()
	roots.AddCert(signer.Leaf)
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: &tls.Config{RootCAs: roots}}
	connection, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return "", err
	}
	defer connection.Close()
	return connection.(*tls.Conn).ConnectionState().PeerCertificates[0].SerialNumber.Text(16), nil
}
