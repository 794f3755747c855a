package quorus

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"quorus.invalid/go/internal/conn"
	"quorus.invalid/go/internal/crypt"
	"quorus.invalid/go/internal/textfile"
)

// Config says how a client or a worker reaches its cluster. The zero value is usable.
//
// An empty field takes its value from the environment, or else from a context of the command line.
// The certificate, the region and the encryption of a context count only together with its endpoints.
type Config struct {
	// Endpoints has addresses of nodes: https://host:port, http://host:port or host:port. Several allow failover.
	// Default: QUORUS_ENDPOINTS, else http://127.0.0.1:7401.
	Endpoints []string
	// Namespace of the workflows and runs. Default: QUORUS_NAMESPACE, else "default".
	Namespace string
	// Context names a context of `quorus context`. Default: QUORUS_CONTEXT, else the current one,
	// unless there are endpoints without it. The logins of the command line are not used.
	Context string

	// Key is the key or token that proves who calls. It leaves this machine only over https://. Default: QUORUS_KEY.
	Key string
	// KeyFile has the key. It is read for each call, so it can be replaced at any time. Default: QUORUS_KEY_FILE.
	KeyFile string
	// CAFile has the certificate of the cluster, for https://. Default: QUORUS_CA_FILE.
	CAFile string
	// CAHash is the hash of the root's key, in place of CAFile. Default: QUORUS_CA_HASH.
	CAHash string
	// CertFile and CertKeyFile have a certificate of this program, and its private key. Most programs need none.
	// Default: QUORUS_CERT_FILE and QUORUS_CERT_KEY_FILE.
	CertFile, CertKeyFile string

	// Region prefers the nodes whose label `region` has this value, and learns them from the cluster.
	// Default: QUORUS_REGION.
	Region string
	// Timeout limits a call with all its tries. A watch fails after this time without any node. Default: 30 s.
	Timeout time.Duration
	// Encryption encrypts and decrypts values. Default: QUORUS_ENCRYPTION_KEYS and QUORUS_ENCRYPT.
	Encryption *Encryption
	// Subject and Roles are recorded with changes in a cluster without keys. Nothing verifies them.
	Subject string
	Roles   []string

	// Getenv reads the environment, also the variables that lead to the file of contexts. Default: [os.Getenv].
	Getenv func(name string) string
}

// Encryption encrypts values before they leave a client or a worker, and decrypts those that come back.
// Nodes have no keys.
type Encryption struct{ keys *crypt.Keys }

// WholeValue is the field that stands for a whole input, signal or output.
const WholeValue = "."

// NewEncryption reads a line ID:KEY for each key, which is 32 bytes in base64. The first key encrypts, and all decrypt.
//
// A field is a name such as "card" or "patient.name", or [WholeValue]. In a list, the field of each element is meant.
// With any field, checkpoints are encrypted as a whole. Without fields, values are only decrypted.
func NewEncryption(keys string, fields ...string) (*Encryption, error) {
	parsed, err := crypt.Parse(keys, fields)
	if err != nil {
		return nil, invalidConfig("%w", err)
	}
	return &Encryption{parsed}, nil
}

// LoadEncryption is like [NewEncryption], with the text of a file.
func LoadEncryption(path string, fields ...string) (*Encryption, error) {
	if strings.HasPrefix(path, "vault:") {
		return nil, invalidConfig("the encryption keys must be in a file: this library reads no keys from Vault")
	}
	keys, err := textfile.Read(path)
	if err != nil {
		return nil, invalidConfig("the file of encryption keys can't be read: %w", err)
	}
	return NewEncryption(keys, fields...)
}

// cluster is a configuration with its defaults, checked.
type cluster struct {
	nodes     *conn.Nodes
	namespace string
	keys      *crypt.Keys
}

// namedCluster is a context of the command line.
type namedCluster struct {
	Endpoints, Encrypt      []string
	CAFile                  string `yaml:"ca_file"`
	CAHash                  string `yaml:"ca_hash"`
	Region, Namespace, Keys string
}

func (c Config) getenv(name string) string {
	if c.Getenv == nil {
		return os.Getenv(name)
	}
	return c.Getenv(name)
}

func (c Config) resolve() (*cluster, error) {
	endpoints := firstList(c.Endpoints, splitList(c.getenv("QUORUS_ENDPOINTS")))
	named, err := c.namedCluster(len(endpoints) > 0)
	if err != nil {
		return nil, err
	}
	settings := conn.Settings{
		Endpoints: firstList(endpoints, named.Endpoints, []string{"http://127.0.0.1:7401"}),
		Region:    cmp.Or(c.Region, c.getenv("QUORUS_REGION"), named.Region),
	}
	// The two settings of a pair come from one place.
	type pair struct{ first, second string }
	variables := func(first, second string) pair { return pair{c.getenv(first), c.getenv(second)} }
	key := cmp.Or(pair{c.Key, c.KeyFile}, variables("QUORUS_KEY", "QUORUS_KEY_FILE"))
	ca := cmp.Or(pair{c.CAFile, c.CAHash}, variables("QUORUS_CA_FILE", "QUORUS_CA_HASH"), pair{named.CAFile, named.CAHash})
	cert := cmp.Or(pair{c.CertFile, c.CertKeyFile}, variables("QUORUS_CERT_FILE", "QUORUS_CERT_KEY_FILE"))
	settings.Key, settings.KeyFile = key.first, key.second
	settings.CAFile, settings.CAHash = ca.first, ca.second
	settings.CertFile, settings.CertKeyFile = cert.first, cert.second

	result := &cluster{namespace: cmp.Or(c.Namespace, c.getenv("QUORUS_NAMESPACE"), named.Namespace, "default")}
	if result.keys, err = c.encryptionKeys(named); err != nil {
		return nil, err
	}
	result.nodes, err = conn.New(settings)
	return result, err
}

func (c Config) encryptionKeys(named namedCluster) (*crypt.Keys, error) {
	if c.Encryption != nil {
		if c.Encryption.keys == nil {
			return nil, invalidConfig("the Encryption has no keys: make it with NewEncryption or LoadEncryption")
		}
		return c.Encryption.keys, nil
	}
	path := cmp.Or(c.getenv("QUORUS_ENCRYPTION_KEYS"), named.Keys)
	fields := firstList(splitList(c.getenv("QUORUS_ENCRYPT")), named.Encrypt)
	if path == "" {
		if len(fields) > 0 {
			return nil, invalidConfig("there are fields to encrypt, but QUORUS_ENCRYPTION_KEYS is not set")
		}
		return nil, nil
	}
	encryption, err := LoadEncryption(path, fields...)
	if err != nil {
		return nil, err
	}
	return encryption.keys, nil
}

// namedCluster returns what applies of a context. A program that names its endpoints does not depend on
// the context that its user has chosen for the command line.
func (c Config) namedCluster(hasEndpoints bool) (namedCluster, error) {
	name := cmp.Or(c.Context, c.getenv("QUORUS_CONTEXT"))
	if name == "" && hasEndpoints {
		return namedCluster{}, nil
	}
	var file struct {
		Current  string
		Contexts map[string]namedCluster
	}
	if path := c.contextsPath(); path != "" {
		text, err := textfile.Read(path)
		if err == nil {
			err = yaml.Unmarshal([]byte(text), &file)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return namedCluster{}, invalidConfig("the contexts in %s can't be read: %w", path, err)
		}
	}
	name = cmp.Or(name, file.Current)
	named, ok := file.Contexts[name]
	switch {
	case name == "":
		return namedCluster{}, nil
	case !ok:
		return namedCluster{}, invalidConfig("there is no context %q; see `quorus context list`", name)
	case hasEndpoints:
		return namedCluster{Namespace: named.Namespace}, nil
	}
	return named, nil
}

func (c Config) contextsPath() string {
	if path := c.getenv("QUORUS_CONTEXTS"); path != "" {
		return path
	}
	if folder := c.getenv("XDG_CONFIG_HOME"); folder != "" {
		return filepath.Join(folder, "quorus", "config.yaml")
	}
	if home := c.getenv("HOME"); home != "" {
		return filepath.Join(home, ".config", "quorus", "config.yaml")
	}
	return ""
}

func splitList(list string) []string {
	var parts []string
	for part := range strings.SplitSeq(list, ",") {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, part)
		}
	}
	return parts
}

func firstList(lists ...[]string) []string {
	for _, list := range lists {
		if len(list) > 0 {
			return list
		}
	}
	return nil
}
