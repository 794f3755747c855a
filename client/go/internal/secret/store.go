package secret

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode/utf8"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/internal/textfile"
	"quorus.invalid/go/quorusv1"
)

const maxFileBytes = 64 << 10

// A definition can name only secrets. Its author must not be able to read other variables or files of a worker.
var (
	fileName = regexp.MustCompile(`^[\w-][\w.-]*$`)
	variable = regexp.MustCompile(`^QUORUS_SECRET_\w+$`)
	notWord  = regexp.MustCompile(`\W`)
	marker   = regexp.MustCompile(`\{\{quorus\.secret:([^{}]*)\}\}`)
)

// Store looks up secrets for each attempt, so a changed value applies from the next attempt on.
type Store struct {
	// Values come before all other places.
	Values map[string]string
	// Folder has a file for each secret.
	Folder string
	// Getenv reads the variables. Nil means that there are none.
	Getenv func(string) string

	vault vault
}

// Resolve returns the values by name. The error names the first secret that is missing, and the remedy.
func (s *Store) Resolve(ctx context.Context, names []string, places []*quorusv1.SecretPlace) (map[string]string, error) {
	values := make(map[string]string, len(names))
	for _, name := range names {
		var place *quorusv1.SecretPlace
		for _, named := range places {
			if named.Name == name {
				place = named
			}
		}
		value, err := s.find(ctx, name, place)
		if err == nil && !utf8.ValidString(value) {
			err = errors.New("it is not text in UTF-8")
		}
		if err != nil {
			return nil, fmt.Errorf("secret `%s` is not available here: %w", name, err)
		}
		values[name] = value
	}
	return values, nil
}

func (s *Store) getenv(name string) string {
	if s.Getenv == nil {
		return ""
	}
	return s.Getenv(name)
}

func (s *Store) find(ctx context.Context, name string, place *quorusv1.SecretPlace) (string, error) {
	if value, ok := s.Values[name]; ok {
		return value, nil
	}
	switch place := place.GetPlace().(type) {
	case *quorusv1.SecretPlace_Env:
		if !variable.MatchString(place.Env) {
			return "", errors.New("its variable must begin with `QUORUS_SECRET_`")
		}
		if value := s.getenv(place.Env); value != "" {
			return value, nil
		}
		return "", fmt.Errorf("set %s", place.Env)
	case *quorusv1.SecretPlace_File:
		return s.readFile(place.File, "")
	case *quorusv1.SecretPlace_Vault:
		path, field, hasField := strings.Cut(place.Vault, "#")
		if !hasField {
			field = "value"
		}
		for _, part := range append(strings.Split(path, "/"), field) {
			if !fileName.MatchString(part) {
				return "", errors.New("its place in Vault must be `path#field`")
			}
		}
		return s.vault.read(ctx, s.getenv, path, field)
	}
	own := "QUORUS_SECRET_" + strings.ToUpper(notWord.ReplaceAllString(name, "_"))
	if value := s.getenv(own); value != "" {
		return value, nil
	}
	return s.readFile(name, "set "+own+", or ")
}

// readFile names another way to provide the secret in its errors: instead.
func (s *Store) readFile(name, instead string) (string, error) {
	if !fileName.MatchString(name) {
		return "", errors.New("the name of its file must have letters, digits, `.`, `_` and `-`, and not begin with `.`")
	}
	if s.Folder == "" {
		return "", fmt.Errorf("%sconfigure a folder of secrets", instead)
	}
	path := filepath.Join(s.Folder, name)
	switch info, err := os.Stat(path); {
	case err != nil:
		return "", fmt.Errorf("%swrite %s (%w)", instead, path, errors.Unwrap(err))
	case !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is no regular file", path)
	case info.Size() > maxFileBytes:
		return "", fmt.Errorf("%s has more than %d bytes", path, maxFileBytes)
	}
	text, err := textfile.Read(path)
	if err != nil {
		return "", err
	}
	// Editors have their own line ends. They and echo add a last one.
	value := strings.TrimSuffix(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text), "\n")
	if value == "" {
		return "", fmt.Errorf("%s is empty", path)
	}
	return value, nil
}

// Insert replaces the markers of these secrets in a JSON text. Markers of other names are plain text.
func Insert(json []byte, values map[string]string) []byte {
	return marker.ReplaceAllFunc(json, func(found []byte) []byte {
		if value, ok := values[string(marker.FindSubmatch(found)[1])]; ok {
			return []byte(payload.Escape(value))
		}
		return found
	})
}
