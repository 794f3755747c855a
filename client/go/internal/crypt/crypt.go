// Package crypt encrypts and decrypts values in the format that all libraries of Quorus share.
package crypt

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/secret"
	"quorus.invalid/go/quorusv1"
)

const (
	marker    = "{{quorus.encrypted:"
	markerEnd = "}}"
	// opaque begins the encoding of an encrypted value that is not JSON. Its own encoding follows.
	opaque     = "quorus-encrypted+"
	nonceBytes = 12
	// Each line of a log is searched for each masked text, and shorter texts occur there by chance.
	maxMasked      = 100
	minMaskedBytes = 4
)

var (
	// ErrUnknownKey says that a value was encrypted with a key that is not known here.
	ErrUnknownKey = errors.New("unknown encryption key")
	// ErrDamaged says that a value can't be decrypted although its key is known.
	ErrDamaged = errors.New("an encrypted value can't be decrypted: it was changed, or two keys have the same id")

	keyID     = regexp.MustCompile(`^[\w.-]{1,64}$`)
	encrypted = regexp.MustCompile(`\{\{quorus\.encrypted:[\w.-]+:[\w-]+\}\}`)
)

type key struct {
	cipher   cipher.AEAD
	nonceKey []byte
}

// Keys has the keys, and knows what to encrypt. With nil Keys, all values stay as they are.
type Keys struct {
	byID    map[string]key
	firstID string
	// An empty path stands for the whole value.
	paths [][]string
	// warned has the misspelt names that were logged.
	warned sync.Map
}

// Parse reads a line ID:KEY for each key. The field "." is the whole value. Errors repeat nothing of the text.
func Parse(text string, fields []string) (*Keys, error) {
	k := &Keys{byID: map[string]key{}}
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		if err := k.add(strings.TrimSpace(line)); err != nil {
			return nil, fmt.Errorf("the encryption keys can't be used: line %d: %w", i+1, err)
		}
	}
	if k.firstID == "" {
		return nil, errors.New("the encryption keys can't be used: expected lines ID:KEY, found none")
	}
	for _, field := range fields {
		k.paths = append(k.paths, strings.FieldsFunc(field, func(r rune) bool { return r == '.' }))
	}
	return k, nil
}

func (k *Keys) add(line string) error {
	if line == "" || line[0] == '#' {
		return nil
	}
	id, encoded, ok := strings.Cut(line, ":")
	if !ok {
		return errors.New("expected ID:KEY")
	}
	if !keyID.MatchString(id) {
		return errors.New("the id must have 1 to 64 letters, digits, `.`, `_` and `-`")
	}
	raw, err := base64.StdEncoding.Strict().DecodeString(strings.TrimSpace(encoded))
	if err != nil || len(raw) != 32 {
		return errors.New("the key must be 32 bytes in base64")
	}
	if _, ok := k.byID[id]; ok {
		return errors.New("another key has the same id")
	}
	block, err := aes.NewCipher(raw)
	if err != nil {
		return err
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return err
	}
	k.byID[id] = key{gcm, digest(raw, []byte("quorus nonces"))}
	if k.firstID == "" {
		k.firstID = id
	}
	return nil
}

func digest(key []byte, parts ...[]byte) []byte {
	mac := hmac.New(sha256.New, key)
	for _, part := range parts {
		mac.Write(part)
	}
	return mac.Sum(nil)
}

// IsWhole reports whether p is encrypted as a whole.
func IsWhole(p *quorusv1.Payload) bool {
	return strings.HasPrefix(p.GetEncoding(), opaque) || bytes.HasPrefix(p.GetData(), []byte(`"`+marker))
}

// Digest returns the id of the first key, and a digest of the data that only this key can make. Without keys, it returns the data.
func (k *Keys) Digest(data []byte, salt string) (id string, sum []byte) {
	if k == nil {
		return "", data
	}
	return k.firstID, digest(digest(k.byID[k.firstID].nonceKey, []byte("quorus digests")), []byte(salt), data)
}

// Encrypt encrypts the configured fields of a valid payload. The same salt and value give the same result,
// so a repeated request is the same request. An empty salt stands for a random one.
func (k *Keys) Encrypt(p *quorusv1.Payload, salt string) *quorusv1.Payload {
	if k == nil {
		return p
	}
	return k.encrypt(p, salt, k.paths)
}

// EncryptWhole encrypts the whole value if anything is to be encrypted.
func (k *Keys) EncryptWhole(p *quorusv1.Payload) *quorusv1.Payload {
	if k == nil || len(k.paths) == 0 {
		return p
	}
	return k.encrypt(p, "", [][]string{nil})
}

func (k *Keys) encrypt(p *quorusv1.Payload, salt string, paths [][]string) *quorusv1.Payload {
	if p == nil || len(paths) == 0 {
		return p
	}
	if salt == "" {
		salt = rand.Text()
	}
	if payload.IsJSON(p) {
		text := bytes.TrimSpace(payload.Text(p))
		for _, path := range paths {
			text = k.encryptAt(text, path, salt)
		}
		return payload.JSON(text)
	}
	isWhole := slices.ContainsFunc(paths, func(path []string) bool { return len(path) == 0 })
	if !isWhole || strings.HasPrefix(p.Encoding, opaque) {
		return p
	}
	return &quorusv1.Payload{Data: []byte(k.seal(p.Data, salt)), Encoding: opaque + p.Encoding}
}

func (k *Keys) encryptAt(text []byte, path []string, salt string) []byte {
	if len(path) == 0 {
		if text[0] == '"' && strings.HasPrefix(payload.Unquote(text), marker) {
			return text
		}
		var compact bytes.Buffer
		if json.Compact(&compact, text) == nil {
			text = compact.Bytes()
		}
		return payload.Quote(k.seal(text, salt))
	}
	var members []string
	result := mapParts(text, func(name *string, part []byte) []byte {
		if name == nil {
			return k.encryptAt(part, path, salt)
		}
		members = append(members, *name)
		if *name == path[0] {
			return k.encryptAt(part, path[1:], salt)
		}
		return part
	})
	k.checkSpelling(path[0], members)
	return result
}

// mapParts replaces the members of a valid object, or the elements of a valid list, whose name is nil.
func mapParts(text []byte, replace func(name *string, part []byte) []byte) []byte {
	if text[0] != '{' && text[0] != '[' {
		return text
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.Token()
	var result []byte
	copied := 0
	for decoder.More() {
		var name *string
		if text[0] == '{' {
			token, _ := decoder.Token()
			member, _ := token.(string)
			name = &member
		}
		var part json.RawMessage
		if decoder.Decode(&part) != nil {
			break
		}
		end := int(decoder.InputOffset())
		result = append(append(result, text[copied:end-len(part)]...), replace(name, part)...)
		copied = end
	}
	return append(result, text[copied:]...)
}

func (k *Keys) seal(plain []byte, salt string) string {
	key := k.byID[k.firstID]
	nonce := digest(key.nonceKey, binary.BigEndian.AppendUint64(nil, uint64(len(salt))), []byte(salt), plain)[:nonceBytes]
	data := key.cipher.Seal(bytes.Clone(nonce), nonce, plain, []byte(marker+k.firstID))
	return marker + k.firstID + ":" + base64.RawURLEncoding.EncodeToString(data) + markerEnd
}

func (k *Keys) open(inner string) ([]byte, error) {
	id, encoded, ok := strings.Cut(inner, ":")
	if !ok {
		return nil, ErrDamaged
	}
	key, ok := k.byID[id]
	if !ok {
		return nil, fmt.Errorf("%w: the value is encrypted with the key %.64q; add it", ErrUnknownKey, id)
	}
	data, err := base64.RawURLEncoding.Strict().DecodeString(encoded)
	// The decoder skips line breaks.
	if err != nil || len(data) < nonceBytes || strings.ContainsAny(encoded, "\r\n") {
		return nil, ErrDamaged
	}
	plain, err := key.cipher.Open(nil, data[:nonceBytes], data[nonceBytes:], []byte(marker+id))
	if err != nil {
		return nil, ErrDamaged
	}
	return plain, nil
}

// Decrypt decrypts all that is encrypted in a payload.
func (k *Keys) Decrypt(p *quorusv1.Payload) (*quorusv1.Payload, error) {
	if k == nil || p == nil {
		return p, nil
	}
	if encoding, ok := strings.CutPrefix(p.Encoding, opaque); ok {
		inner, begins := strings.CutPrefix(string(p.Data), marker)
		inner, ends := strings.CutSuffix(inner, markerEnd)
		if !begins || !ends {
			return nil, ErrDamaged
		}
		plain, err := k.open(inner)
		return &quorusv1.Payload{Data: plain, Encoding: encoding}, err
	}
	if !payload.IsJSON(p) || !bytes.Contains(p.Data, []byte(marker)) {
		return p, nil
	}
	if !json.Valid(p.Data) {
		return nil, ErrDamaged
	}
	var problem error
	var decrypt func(*string, []byte) []byte
	decrypt = func(_ *string, text []byte) []byte {
		if problem != nil || !bytes.Contains(text, []byte(marker)) {
			return text
		}
		if text[0] != '"' {
			return mapParts(text, decrypt)
		}
		text, problem = k.decryptText(payload.Unquote(text))
		return text
	}
	plain := decrypt(nil, bytes.TrimSpace(p.Data))
	if problem != nil {
		return nil, problem
	}
	return payload.JSON(plain), nil
}

// decryptText returns JSON. A text that is one encrypted value becomes this value.
// In a longer text, values are inserted as by ${...}.
func (k *Keys) decryptText(text string) ([]byte, error) {
	parts := strings.Split(text, marker)
	var plain strings.Builder
	plain.WriteString(parts[0])
	for _, part := range parts[1:] {
		inner, after, ok := strings.Cut(part, markerEnd)
		if !ok {
			return nil, ErrDamaged
		}
		value, err := k.open(inner)
		if err != nil {
			return nil, err
		}
		if !json.Valid(value) {
			return nil, ErrDamaged
		}
		if len(parts) == 2 && parts[0] == "" && after == "" {
			return value, nil
		}
		plain.WriteString(payload.Unquote(value) + after)
	}
	return payload.Quote(plain.String()), nil
}

// MaskOf returns a mask for the first texts and numbers that are encrypted in a value, the outer ones first.
// It spares encrypted values: they may contain a short text by chance, and could not be decrypted if it is masked.
func (k *Keys) MaskOf(p *quorusv1.Payload) *secret.Mask {
	if k == nil {
		return nil
	}
	var values []any
	for _, found := range encrypted.FindAll(p.GetData(), -1) {
		var value any
		if text, err := k.decryptText(string(found)); err == nil && payload.Decode(payload.JSON(text), &value) == nil {
			values = append(values, value)
		}
	}
	var texts []string
	for i := 0; i < len(values) && len(texts) < maxMasked; i++ {
		switch value := values[i].(type) {
		case []any:
			values = append(values, value...)
		case map[string]any:
			for _, name := range slices.Sorted(maps.Keys(value)) {
				values = append(values, value[name])
			}
		case string, json.Number:
			// A log has single lines.
			for line := range strings.Lines(fmt.Sprint(value)) {
				if line = strings.TrimSpace(line); len(line) >= minMaskedBytes && len(texts) < maxMasked {
					texts = append(texts, line)
				}
			}
		}
	}
	return secret.NewMask(texts, encrypted)
}
