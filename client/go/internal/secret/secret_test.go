package secret

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/steplog"
	"quorus.invalid/go/internal/textfile"
	"quorus.invalid/go/internal/vectors"
	"quorus.invalid/go/quorusv1"
)

func TestMaskingVectors(t *testing.T) {
	var file map[string][]struct {
		Name, JSON, Inserted, Text, Masked string
		Secrets                            map[string]string
	}
	vectors.Load(t, "masking.json", &file)
	for list, cases := range file {
		for _, v := range cases {
			t.Run(v.Name, func(t *testing.T) {
				switch mask := NewMask(slices.Collect(maps.Values(v.Secrets)), nil); list {
				case "insert":
					vectors.SameJSON(t, Insert([]byte(v.JSON), v.Secrets), v.Inserted)
				case "json":
					vectors.SameJSON(t, mask.Payload(payload.JSON([]byte(v.JSON))).Data, v.Masked)
				case "text":
					if got := mask.Text(v.Text); got != v.Masked {
						t.Errorf("got %q, want %q", got, v.Masked)
					}
				default:
					t.Fatalf("unknown list %s", list)
				}
			})
		}
	}
}

func TestTheFormsOfGoProgramsAreMasked(t *testing.T) {
	for _, value := range []string{"hunter \"2\" \x01<ü>$&:@", `hunter \ 2`, "hunter\n2"} {
		mask := NewMask([]string{value}, nil)
		logger := slog.New(steplog.NewHandler(func(line string) {
			if masked := mask.Text(line); strings.Contains(masked, "hunter") || strings.Contains(masked, "104 117") {
				t.Errorf("not masked: %s", masked)
			}
		}))
		logger.Info(fmt.Sprintf("%q %v", value, []byte(value)), "path", url.PathEscape(value), "user", url.UserPassword("u", value))
		logger.With("a", value).WithGroup("g").Warn(value, "b", []byte(value), "c", fmt.Errorf("bad %q", value),
			slog.Group("d", "e", struct{ F string }{value}, "f", errors.New(value)))
	}
}

func TestTextVectors(t *testing.T) {
	var file struct {
		Read, Refused []struct{ Name, Hex, Text, Secret string }
	}
	vectors.Load(t, "text.json", &file)
	store := &Store{Folder: t.TempDir()}
	path := filepath.Join(store.Folder, "db")
	write := func(digits string) {
		data, err := hex.DecodeString(digits)
		if err := errors.Join(err, os.WriteFile(path, data, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, v := range file.Read {
		write(v.Hex)
		text, _ := textfile.Read(path)
		values, err := store.Resolve(t.Context(), []string{"db"}, nil)
		if text != v.Text || values["db"] != v.Secret {
			t.Errorf("%s: got %q and %q, %v", v.Name, text, values, err)
		}
	}
	refusal := regexp.MustCompile(regexp.QuoteMeta(path) + " (is not valid UTF-|has NUL).*; save it as UTF-8$")
	for _, v := range file.Refused {
		write(v.Hex)
		if _, err := store.Resolve(t.Context(), []string{"db"}, nil); !refusal.MatchString(fmt.Sprint(err)) {
			t.Errorf("%s: got %v", v.Name, err)
		}
	}
}

func TestSecretsAreFoundOnlyInTheirPlaces(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/secret/data/shop/db" || r.Header.Get("X-Vault-Token") != "root" {
			http.NotFound(w, r)
			return
		}
		fmt.Fprint(w, `{"data": {"data": {"value": "from vault", "pin": 9007199254740993}}}`)
	}))
	defer server.Close()
	folder := t.TempDir()
	for name, text := range map[string]string{"plain": "from file\r\n", "wide": "\xff\xfea\x00b\x00", "latin": "\xe9t\xe9"} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	env := map[string]string{"QUORUS_SECRET_MY_KEY": "from env", "OTHER": "x", "QUORUS_VAULT_ADDR": server.URL, "QUORUS_VAULT_TOKEN": "root"}
	store := &Store{Folder: folder, Getenv: func(name string) string { return env[name] }}
	inVault := func(place string) *quorusv1.SecretPlace {
		return &quorusv1.SecretPlace{Name: "s", Place: &quorusv1.SecretPlace_Vault{Vault: place}}
	}
	for _, c := range []struct {
		name           string
		place          *quorusv1.SecretPlace
		value, problem string
	}{
		{name: "my-key", value: "from env"},
		{name: "plain", value: "from file"},
		{name: "wide", value: "ab"},
		{name: "latin", problem: "UTF-8"},
		{name: "missing", problem: "set QUORUS_SECRET_MISSING"},
		{name: "../plain", problem: "the name of its file"},
		{name: "s", place: &quorusv1.SecretPlace{Name: "s", Place: &quorusv1.SecretPlace_Env{Env: "OTHER"}}, problem: "must begin with"},
		{name: "s", place: inVault("shop/db"), value: "from vault"},
		{name: "s", place: inVault("shop/db#pin"), value: "9007199254740993"},
		{name: "s", place: inVault("shop/db#none"), problem: "is missing"},
		{name: "s", place: inVault("shop/other"), problem: "does not exist"},
		{name: "s", place: inVault("../db"), problem: "path#field"},
	} {
		var places []*quorusv1.SecretPlace
		if c.place != nil {
			places = append(places, c.place)
		}
		values, err := store.Resolve(t.Context(), []string{c.name}, places)
		if values[c.name] != c.value || !strings.Contains(fmt.Sprint(err), c.problem) {
			t.Errorf("%s at %v: got %q, %v", c.name, c.place, values, err)
		}
	}
}
