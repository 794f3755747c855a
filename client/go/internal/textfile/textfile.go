// Package textfile reads files with keys, certificates and secrets. Some editors and shells write these as UTF-16.
package textfile

import (
	"encoding/binary"
	"os"
	"strings"
	"unicode/utf16"
)

// Read returns the text of a file without byte-order marks. Files that were joined have one each.
func Read(path string) (string, error) {
	data, err := os.ReadFile(path)
	return strings.ReplaceAll(Decode(data), "\ufeff", ""), err
}

// Decode converts UTF-16, and removes the byte-order mark. Other bytes stay as they are.
func Decode(data []byte) string {
	var order binary.ByteOrder
	switch {
	case len(data) < 2 || len(data)%2 == 1:
	// Without a mark, the zero byte of the first character tells the order.
	case data[0] == 0xff && data[1] == 0xfe || data[1] == 0:
		order = binary.LittleEndian
	case data[0] == 0xfe && data[1] == 0xff || data[0] == 0:
		order = binary.BigEndian
	}
	text := string(data)
	if order != nil {
		units := make([]uint16, len(data)/2)
		for i := range units {
			units[i] = order.Uint16(data[2*i:])
		}
		text = string(utf16.Decode(units))
	}
	return strings.TrimPrefix(text, "\ufeff")
}
