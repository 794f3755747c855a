package crypt

import (
	"log/slog"
	"slices"
	"strings"
)

// Shorter names are one edit apart by chance.
const minEdited = 4

var separators = strings.NewReplacer("_", "", "-", "")

// checkSpelling warns once if an object lacks a name to encrypt, and has a similar one that stays readable.
func (k *Keys) checkSpelling(name string, members []string) {
	if slices.Contains(members, name) {
		return
	}
	for _, member := range members {
		if !isSimilar(plain(name), plain(member)) || slices.Contains(slices.Concat(k.paths...), member) {
			continue
		}
		if _, again := k.warned.LoadOrStore(name, true); !again {
			slog.Warn("a field is to be encrypted, but a value has only a similar one, which is not", "field", name, "similar", member)
		}
	}
}

func plain(name string) []rune {
	return []rune(separators.Replace(strings.ToLower(name)))
}

func isSimilar(one, other []rune) bool {
	if max(len(one), len(other)) < minEdited {
		return slices.Equal(one, other)
	}
	for range 2 {
		for len(one) > 0 && len(other) > 0 && one[0] == other[0] {
			one, other = one[1:], other[1:]
		}
		slices.Reverse(one)
		slices.Reverse(other)
	}
	slices.Reverse(other)
	return max(len(one), len(other)) <= 1 || len(one) == 2 && slices.Equal(one, other)
}
