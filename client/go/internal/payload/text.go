package payload

import (
	"encoding/json"
	"encoding/json/jsontext"
	"strings"
	"unicode/utf8"
)

// ReplaceScalars replaces each string and number of a JSON text, names included. All else stays as it is.
func ReplaceScalars(text []byte, replace func(token []byte) []byte) []byte {
	result := make([]byte, 0, len(text))
	for start := 0; start < len(text); {
		end := start + 1
		switch c := text[start]; {
		case c == '"':
			for end < len(text) && text[end] != '"' {
				if text[end] == '\\' {
					end++
				}
				end++
			}
			end = min(end+1, len(text))
		case c == '-' || c >= '0' && c <= '9':
			for end < len(text) && strings.IndexByte("0123456789+-.eE", text[end]) >= 0 {
				end++
			}
		default:
			result = append(result, c)
			start = end
			continue
		}
		result = append(result, replace(text[start:end:end])...)
		start = end
	}
	return result
}

// Unquote returns the text of a JSON string. Any other token is returned as it is.
func Unquote(token []byte) string {
	var text string
	if len(token) == 0 || token[0] != '"' || json.Unmarshal(token, &text) != nil {
		return string(token)
	}
	return text
}

// Quote returns a JSON string, with only the escapes that JSON demands.
func Quote(text string) []byte {
	// The error only says that bytes which are not UTF-8 were replaced.
	quoted, _ := jsontext.AppendQuote(nil, text)
	return quoted
}

// Escape returns the inside of that string.
func Escape(text string) string {
	quoted := Quote(text)
	return string(quoted[1 : len(quoted)-1])
}

// Cut makes a text valid UTF-8 of at most maxBytes. If it was longer, it then ends with a mark.
func Cut(text string, maxBytes int) string {
	const mark = "… [cut]"
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= maxBytes {
		return text
	}
	end := maxBytes - len(mark)
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + mark
}
