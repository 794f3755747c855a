// Package conn reaches the nodes of a cluster: addresses, TLS, keys, and the rules for repeating a call on another node.
package conn

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"quorus.invalid/go/internal/textfile"
)

var (
	endpointForm = regexp.MustCompile(`^(?:(https?)://)?([^/@?#\s]+:\d+)/?$`)
	keyForm      = regexp.MustCompile(`^[!-~]+$`)
	nodeName     = regexp.MustCompile(`^spiffe://[^/]+/node/\d+$`)
)

// Settings say how to reach a cluster. The package quorus explains them.
type Settings struct {
	Endpoints                                           []string
	Key, KeyFile, CAFile, CAHash, CertFile, CertKeyFile string
	Region                                              string
}

// parseEndpoint returns the address as scheme://host:port.
func parseEndpoint(text, scheme string) (string, error) {
	if match := endpointForm.FindStringSubmatch(strings.TrimSpace(text)); match != nil {
		if match[1] != "" {
			scheme = match[1]
		}
		host, port, _ := net.SplitHostPort(match[2])
		if _, err := strconv.ParseUint(port, 10, 16); err == nil && host != "" {
			return scheme + "://" + match[2], nil
		}
	}
	return "", InvalidConfig("%q is not an endpoint: expected host:port, after http:// or https:// or alone", text)
}

// currentKey returns the key for the next call. It is empty if there is none.
func (s *Settings) currentKey() (string, error) {
	key, place := strings.TrimSpace(s.Key), "Key or QUORUS_KEY"
	if key == "" {
		if s.KeyFile == "" {
			return "", nil
		}
		text, err := textfile.Read(s.KeyFile)
		if err != nil {
			return "", InvalidConfig("the file of the key can't be read: %w", err)
		}
		key, place = strings.TrimSpace(text), s.KeyFile
	}
	if !keyForm.MatchString(key) {
		return "", InvalidConfig("%s has no key: a key is one line without spaces", place)
	}
	return key, nil
}

// trust decides which servers are nodes of the cluster, and has the certificate of this program.
type trust struct {
	// roots is nil if the authority is known only by hash, the SHA-256 of its key.
	roots    *x509.CertPool
	hash     string
	identity []tls.Certificate
}

func (s *Settings) trust() (*trust, error) {
	t := &trust{hash: strings.ToLower(strings.TrimSpace(s.CAHash))}
	if (s.CertFile == "") != (s.CertKeyFile == "") {
		return nil, InvalidConfig("QUORUS_CERT_FILE and QUORUS_CERT_KEY_FILE belong together")
	}
	if s.CertFile != "" {
		certificate, certificateErr := textfile.Read(s.CertFile)
		key, keyErr := textfile.Read(s.CertKeyFile)
		if err := errors.Join(certificateErr, keyErr); err != nil {
			return nil, InvalidConfig("the certificate or its key can't be read: %w", err)
		}
		pair, err := tls.X509KeyPair([]byte(certificate), []byte(key))
		if err != nil {
			return nil, InvalidConfig("the certificate or its key can't be used: %w", err)
		}
		t.identity = []tls.Certificate{pair}
	}
	switch hash, err := hex.DecodeString(t.hash); {
	case s.CAFile != "":
		pem, err := textfile.Read(s.CAFile)
		if err != nil {
			return nil, InvalidConfig("the file of the cluster's certificate can't be read: %w", err)
		}
		if t.roots = x509.NewCertPool(); !t.roots.AppendCertsFromPEM([]byte(pem)) {
			return nil, InvalidConfig("%s has no certificate in PEM format", s.CAFile)
		}
	case t.hash == "":
		return nil, InvalidConfig("name the cluster's certificate with QUORUS_CA_FILE, or its hash with QUORUS_CA_HASH")
	case err != nil || len(hash) != sha256.Size:
		return nil, InvalidConfig("QUORUS_CA_HASH must have 64 hexadecimal digits")
	}
	return t, nil
}

// verify accepts a certificate that the authority has signed, if it names any node, or the host that was dialled.
func (t *trust) verify(host string, chain []*x509.Certificate) error {
	if len(chain) == 0 {
		return errors.New("the server has sent none")
	}
	options := x509.VerifyOptions{Roots: t.roots, Intermediates: x509.NewCertPool()}
	for _, sent := range chain[1:] {
		options.Intermediates.AddCert(sent)
	}
	if t.roots == nil {
		i := slices.IndexFunc(chain, func(sent *x509.Certificate) bool {
			sum := sha256.Sum256(sent.RawSubjectPublicKeyInfo)
			return hex.EncodeToString(sum[:]) == t.hash
		})
		if i < 0 {
			return fmt.Errorf("it is of another cluster, no authority has the key %s", t.hash)
		}
		options.Roots = x509.NewCertPool()
		options.Roots.AddCert(chain[i])
	}
	if _, err := chain[0].Verify(options); err != nil {
		return err
	}
	for _, uri := range chain[0].URIs {
		if nodeName.MatchString(uri.String()) {
			return nil
		}
	}
	return chain[0].VerifyHostname(host)
}
