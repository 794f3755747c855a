package manual

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheSamplesOfTheManualRun(t *testing.T) {
	library, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	folder := WriteSamples(t, filepath.Join(library, "../.."))
	// With the requirements of the library, nothing is downloaded.
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(library, name))
		if err != nil {
			t.Fatal(err)
		}
		Write(t, filepath.Join(folder, name), string(text))
	}
	Run(t, folder, nil, "go", "mod", "edit", "-module=example.org/shop", "-require=quorus.invalid/go@v0.0.0", "-replace=quorus.invalid/go="+library)
	RunSamples(t, folder)
}
