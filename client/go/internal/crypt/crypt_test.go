package crypt

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/vectors"
	"quorus.invalid/go/quorusv1"
)

func parse(t *testing.T, text string, fields ...string) *Keys {
	t.Helper()
	keys, err := Parse(text, fields)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func TestEncryptionVectors(t *testing.T) {
	type vector struct {
		Name, Salt, Plain, Encrypted, Error, Keys string
		Fields, Meant                             []string
	}
	var file struct {
		Keys             string
		Encrypt, Decrypt []vector
		Misspelt         []vector
		BadKeys          []vector `json:"bad_keys"`
	}
	vectors.Load(t, "encryption.json", &file)
	for _, v := range file.Encrypt {
		t.Run(v.Name, func(t *testing.T) {
			vectors.SameJSON(t, parse(t, file.Keys, v.Fields...).Encrypt(payload.JSON([]byte(v.Plain)), v.Salt).Data, v.Encrypted)
		})
	}
	for _, v := range file.Decrypt {
		t.Run(v.Name, func(t *testing.T) {
			plain, err := parse(t, file.Keys).Decrypt(payload.JSON([]byte(v.Encrypted)))
			if want := map[string]error{"unknown_key": ErrUnknownKey, "damaged": ErrDamaged}[v.Error]; !errors.Is(err, want) {
				t.Fatalf("got %v, want %v", err, want)
			}
			if v.Error == "" {
				vectors.SameJSON(t, plain.Data, v.Plain)
			}
		})
	}
	defer slog.SetDefault(slog.Default())
	for _, v := range file.Misspelt {
		var log bytes.Buffer
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		keys := parse(t, file.Keys, v.Fields...)
		for range 2 {
			keys.Encrypt(payload.JSON([]byte(v.Plain)), "")
		}
		var meant []string
		for line := range strings.Lines(log.String()) {
			_, name, _ := strings.Cut(strings.TrimSpace(line), "similar=")
			meant = append(meant, name)
		}
		if !slices.Equal(meant, v.Meant) {
			t.Errorf("%s: warned of %v", v.Name, meant)
		}
	}
	for _, v := range file.BadKeys {
		if _, err := Parse(v.Keys, nil); err == nil {
			t.Errorf("%s: accepted", v.Name)
		}
	}
}

var someKey = "k:" + strings.Repeat("A", 43) + "="

func TestAValueThatIsNotJSONIsEncryptedOnlyAsAWhole(t *testing.T) {
	raw := &quorusv1.Payload{Data: []byte{0xff, 0, 1}, Encoding: "avro"}
	keys := parse(t, someKey, "card")
	if keys.Encrypt(raw, "") != raw {
		t.Error("a field was encrypted")
	}
	sealed := keys.EncryptWhole(raw)
	plain, err := keys.Decrypt(sealed)
	if err != nil || sealed.Encoding != "quorus-encrypted+avro" || plain.Encoding != "avro" || !bytes.Equal(plain.Data, raw.Data) {
		t.Errorf("got %v, then %v, %v", sealed, plain, err)
	}
}

func TestDecryptedValuesAreMaskedButEncryptedOnesAreSpared(t *testing.T) {
	keys := parse(t, someKey, "card")
	sealed := keys.Encrypt(payload.JSON([]byte(`{"card": {"pin": 123456, "of": ["quorus"]}, "town": "Oslo"}`)), "")
	if got := keys.MaskOf(sealed).Text("123456 quorus Oslo " + string(sealed.Data)); got != "*** *** Oslo "+string(sealed.Data) {
		t.Errorf("got %s", got)
	}
}
