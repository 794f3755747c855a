// Package textfile reads the text files that people hand to a program. A file is UTF-8, or has a byte-order mark.
package textfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Read returns the text of a file. Its errors name the file, and show no content.
func Read(path string) (string, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	text, encoding, isValid := string(data), "UTF-8", utf8.Valid(data)
	for mark, order := range utf16Marks {
		if bytes.HasPrefix(data, []byte(mark)) {
			encoding = "UTF-16"
			text, isValid = fromUTF16(data, order)
		}
	}
	switch {
	case !isValid:
		return "", fmt.Errorf("%s is not valid %s; save it as UTF-8", path, encoding)
	case strings.Contains(text, "\x00"):
		return "", fmt.Errorf("%s has NUL characters, as UTF-32 and UTF-16 without a byte-order mark do; save it as UTF-8", path)
	}
	// Files that were joined have a mark each.
	return strings.ReplaceAll(strings.TrimPrefix(text, "\ufeff"), "\n\ufeff", "\n"), nil
}

var utf16Marks = map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian}

func fromUTF16(data []byte, order binary.ByteOrder) (text string, isValid bool) {
	units := make([]uint16, len(data)/2)
	count, _ := binary.Decode(data, order, units)
	runes := utf16.Decode(units)
	// Decode replaces what is malformed, so that does not come back.
	return string(runes), count == len(data) && slices.Equal(utf16.Encode(runes), units)
}
