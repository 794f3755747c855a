// Package secret finds the values of secrets, inserts them into inputs, and masks them in all that leaves a worker.
package secret

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"

	"quorus.invalid/go/internal/payload"
	"quorus.invalid/go/quorusv1"
)

// Shorter values, lines and base64 forms would also match unrelated text. In bytes.
const (
	minValue  = 4
	minLine   = 8
	minBase64 = 6
)

// Mask replaces values by "***", also in the forms to which programs commonly convert them. A nil Mask changes nothing.
type Mask struct {
	// The longest come first, so that a value is masked as a whole even if it contains another one.
	needles []string
	spared  *regexp.Regexp
}

// NewMask returns a mask for the values. It leaves the matches of spared as they are; spared may be nil.
func NewMask(values []string, spared *regexp.Regexp) *Mask {
	var needles []string
	for _, value := range values {
		if len(value) >= minValue {
			needles = append(needles, forms(value)...)
		}
		for line := range strings.SplitSeq(value, "\n") {
			if line = strings.TrimSuffix(line, "\r"); len(line) >= minLine && line != value {
				needles = append(needles, forms(line)...)
			}
		}
	}
	if len(needles) == 0 {
		return nil
	}
	slices.SortFunc(needles, func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) })
	return &Mask{slices.Compact(needles), spared}
}

// Text masks a text.
func (m *Mask) Text(text string) string {
	if m == nil {
		return text
	}
	var result strings.Builder
	start := 0
	if m.spared != nil {
		for _, match := range m.spared.FindAllStringIndex(text, -1) {
			result.WriteString(m.replace(text[start:match[0]]))
			result.WriteString(text[match[0]:match[1]])
			start = match[1]
		}
	}
	return result.String() + m.replace(text[start:])
}

func (m *Mask) replace(text string) string {
	for _, needle := range m.needles {
		text = strings.ReplaceAll(text, needle, "***")
	}
	return text
}

// Payload masks a value. JSON stays JSON: a number that contains a value becomes a string.
func (m *Mask) Payload(p *quorusv1.Payload) *quorusv1.Payload {
	if m == nil || p == nil {
		return p
	}
	if !payload.IsJSON(p) {
		return &quorusv1.Payload{Data: []byte(m.Text(string(p.Data))), Encoding: p.Encoding}
	}
	return payload.JSON(payload.ReplaceScalars(p.Data, func(token []byte) []byte {
		text := payload.Unquote(token)
		if masked := m.Text(text); masked != text {
			return payload.Quote(masked)
		}
		return token
	}))
}

func forms(text string) []string {
	json := payload.Escape(text)
	digits := hex.EncodeToString([]byte(text))
	quoted := fmt.Sprintf("%q", text)
	all := []string{
		text,
		json,
		// Python escapes all but ASCII, Go the characters of HTML, and PHP slashes.
		escapeRunes(json, func(r rune) bool { return r >= 0x80 }),
		escapeRunes(json, func(r rune) bool { return strings.ContainsRune("<>&\u2028\u2029", r) }),
		strings.ReplaceAll(json, "/", `\/`),
		// The forms of the verbs %q and %v, the second for a []byte.
		quoted[1 : len(quoted)-1],
		strings.Trim(fmt.Sprint([]byte(text)), "[]"),
		// Shells quote like this.
		strings.ReplaceAll(text, "'", `'\''`),
		strings.ReplaceAll(text, "'", `'"'"'`),
		digits,
		strings.ToUpper(digits),
	}
	// The third is the set of encodeURIComponent, and the last two are those of net/url for paths and passwords.
	for _, kept := range []string{"", "/", "!*'()", "$&+=:@", "$&+,;="} {
		upper := percent(text, kept, "%%%02X")
		all = append(all, percent(text, kept, "%%%02x"), upper, strings.ReplaceAll(upper, "%20", "+"))
	}
	for _, encoding := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
		all = append(all, encoding.EncodeToString([]byte(text)))
		// One form for each offset in a longer text, without the characters that also depend on that text.
		for offset := range 3 {
			encoded := encoding.EncodeToString(append(make([]byte, offset), text...))
			if inner := encoded[(offset*8+5)/6 : (offset+len(text))*8/6]; len(inner) >= minBase64 {
				all = append(all, inner)
			}
		}
	}
	return all
}

func escapeRunes(text string, escaped func(rune) bool) string {
	var result strings.Builder
	for _, r := range text {
		if !escaped(r) {
			result.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&result, `\u%04x`, unit)
		}
	}
	return result.String()
}

func percent(text, kept, format string) string {
	var result strings.Builder
	for _, c := range []byte(text) {
		if c >= '0' && c <= '9' || c|0x20 >= 'a' && c|0x20 <= 'z' || strings.IndexByte("_.~-"+kept, c) >= 0 {
			result.WriteByte(c)
		} else {
			fmt.Fprintf(&result, format, c)
		}
	}
	return result.String()
}
