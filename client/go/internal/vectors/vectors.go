// Package vectors reads the test vectors of the conformance suite, for the tests of other packages.
package vectors

import (
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// Load reads a file of vectors, for a test in a folder right below internal. A field without a target is an error.
func Load(t *testing.T, name string, target any) {
	t.Helper()
	file, err := os.Open(filepath.Join("..", "..", "..", "conformance", "vectors", name))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(target); err != nil {
		t.Fatal(err)
	}
}

// SameJSON fails the test unless both texts are the same JSON value.
func SameJSON(t *testing.T, got []byte, want string) {
	t.Helper()
	if !reflect.DeepEqual(Parse(t, string(got)), Parse(t, want)) {
		t.Errorf("got %s, want %s", got, want)
	}
}

// Parse returns the value of a JSON text, with exact numbers.
func Parse(t *testing.T, text string) (value any) {
	t.Helper()
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if err := decoder.Decode(&value); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return value
}
