package secret

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/textfile"
)

const (
	// vaultKeep is how long an answer is used before the server is asked again.
	vaultKeep    = 10 * time.Second
	vaultTimeout = 5 * time.Second
	// A standby server may name the active one.
	maxRedirects = 2
)

// vault reads the KV engine, version 2, of Vault or OpenBao.
// Its errors never contain text of an answer, because that may be a value.
type vault struct {
	mu    sync.Mutex
	known map[string]*answer
}

type answer struct {
	askedAt time.Time
	done    chan struct{}
	fields  map[string]json.RawMessage
	err     error
}

func (v *vault) read(ctx context.Context, getenv func(string) string, path, field string) (string, error) {
	a := v.answerFor(getenv, path)
	select {
	case <-a.done:
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	if a.err != nil {
		return "", a.err
	}
	raw := a.fields[field]
	if len(raw) == 0 || strings.IndexByte("{[n", raw[0]) >= 0 || string(raw) == `""` {
		return "", fmt.Errorf("the field `%s` of %s in Vault is missing, empty or no text", field, path)
	}
	return payload.Unquote(raw), nil
}

// answerFor lets attempts that need the same path share one request.
func (v *vault) answerFor(getenv func(string) string, path string) *answer {
	v.mu.Lock()
	defer v.mu.Unlock()
	if a := v.known[path]; a != nil && a.err == nil && time.Since(a.askedAt) < vaultKeep {
		return a
	}
	if v.known == nil {
		v.known = map[string]*answer{}
	}
	a := &answer{askedAt: time.Now(), done: make(chan struct{})}
	v.known[path] = a
	go func() {
		fields, err := askVault(getenv, path)
		v.mu.Lock()
		defer v.mu.Unlock()
		a.fields, a.err = fields, err
		close(a.done)
	}()
	return a
}

func askVault(getenv func(string) string, path string) (map[string]json.RawMessage, error) {
	engine := strings.Trim(cmp.Or(getenv("QUORUS_VAULT_MOUNT"), "secret"), "/")
	request, err := vaultRequest(getenv, engine+"/data/"+path)
	if err != nil {
		return nil, err
	}
	client, err := vaultClient(getenv("QUORUS_VAULT_CA"))
	if err != nil {
		return nil, err
	}
	server, place := request.URL.Host, engine+"/"+path
	response, err := client.Do(request)
	if err != nil {
		if inner, ok := errors.AsType[*url.Error](err); ok {
			err = inner.Err
		}
		return nil, fmt.Errorf("no answer from Vault at %s (%v): check the server, QUORUS_VAULT_ADDR and QUORUS_VAULT_CA", server, err)
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
	case http.StatusForbidden:
		return nil, fmt.Errorf("%s in Vault is refused: the token has ended, or no policy of it allows to read this path", place)
	case http.StatusNotFound:
		return nil, fmt.Errorf("%s in Vault does not exist or is deleted: write it, or correct the path or QUORUS_VAULT_MOUNT", place)
	case http.StatusServiceUnavailable:
		return nil, fmt.Errorf("the Vault at %s is sealed, or in maintenance: unseal it", server)
	default:
		return nil, fmt.Errorf("the Vault at %s answered with the status %d: see its log", server, response.StatusCode)
	}
	var body struct {
		Data struct{ Data map[string]json.RawMessage }
	}
	if json.NewDecoder(io.LimitReader(response.Body, payload.MaxBytes)).Decode(&body) != nil || body.Data.Data == nil {
		return nil, errors.New("the answer of Vault is not one of KV version 2: check QUORUS_VAULT_ADDR and QUORUS_VAULT_MOUNT")
	}
	return body.Data.Data, nil
}

func vaultRequest(getenv func(string) string, path string) (*http.Request, error) {
	request, err := http.NewRequest(http.MethodGet, strings.TrimRight(getenv("QUORUS_VAULT_ADDR"), "/")+"/v1/"+path, nil)
	if err != nil || request.URL.Scheme != "http" && request.URL.Scheme != "https" {
		return nil, errors.New("it is in Vault: set QUORUS_VAULT_ADDR to a URL such as https://vault.example.org:8200")
	}
	token := getenv("QUORUS_VAULT_TOKEN")
	// The file is read for each request, because agents replace it.
	if file := getenv("QUORUS_VAULT_TOKEN_FILE"); file != "" {
		if token, err = textfile.Read(file); err != nil {
			return nil, fmt.Errorf("QUORUS_VAULT_TOKEN_FILE can't be read: %w", err)
		}
	}
	if token = strings.TrimSpace(token); token == "" {
		return nil, errors.New("it is in Vault: set QUORUS_VAULT_TOKEN_FILE or QUORUS_VAULT_TOKEN. " +
			"For an AppRole, let Vault Agent log in and write that file")
	}
	request.Header.Set("X-Vault-Token", token)
	request.Header.Set("X-Vault-Request", "true")
	if namespace := getenv("QUORUS_VAULT_NAMESPACE"); namespace != "" {
		request.Header.Set("X-Vault-Namespace", namespace)
	}
	return request, nil
}

func vaultClient(caFile string) (*http.Client, error) {
	transport := &http.Transport{DisableKeepAlives: true}
	if caFile != "" {
		pem, err := textfile.Read(caFile)
		if err != nil {
			return nil, fmt.Errorf("QUORUS_VAULT_CA can't be read: %w", err)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: x509.NewCertPool()}
		if !transport.TLSClientConfig.RootCAs.AppendCertsFromPEM([]byte(pem)) {
			return nil, errors.New("QUORUS_VAULT_CA has no certificate in PEM format")
		}
	}
	redirect := func(next *http.Request, via []*http.Request) error {
		losesTLS := via[len(via)-1].URL.Scheme == "https" && next.URL.Scheme != "https"
		if losesTLS || len(via) > maxRedirects || next.Response.StatusCode != http.StatusTemporaryRedirect {
			return http.ErrUseLastResponse
		}
		return nil
	}
	return &http.Client{Transport: transport, Timeout: vaultTimeout, CheckRedirect: redirect}, nil
}
