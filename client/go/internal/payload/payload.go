// Package payload converts between Go values and the payloads of the API.
// It refuses what encoding/json would change or drop without an error.
package payload

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"unicode/utf8"

	"quorus.invalid/go/quorusv1"
)

// MaxBytes is the size of the largest payload that a node takes.
const MaxBytes = 2 << 20

// ErrInvalid is wrapped by all errors of this package.
var ErrInvalid = errors.New("invalid value")

// Value is an encoded value.
type Value struct {
	// Data has the bytes of the value.
	Data []byte
	// Encoding tells readers what the bytes are, for example "avro". Empty means JSON.
	Encoding string
}

// Decode stores the value in the variable that target points to.
func (v Value) Decode(target any) error {
	return Decode(&quorusv1.Payload{Data: v.Data, Encoding: v.Encoding}, target)
}

// String returns the JSON text, or else the encoding and the size.
func (v Value) String() string {
	if p := (&quorusv1.Payload{Data: v.Data, Encoding: v.Encoding}); IsJSON(p) {
		return string(Text(p))
	}
	return fmt.Sprintf("%d bytes of %s", len(v.Data), v.Encoding)
}

// MarshalJSON lets a value that is JSON stand inside of another one.
func (v Value) MarshalJSON() ([]byte, error) {
	p := &quorusv1.Payload{Data: v.Data, Encoding: v.Encoding}
	if !IsJSON(p) {
		return nil, fmt.Errorf("a value of %s can't stand inside of JSON", v.Encoding)
	}
	return Text(p), nil
}

// UnmarshalJSON keeps a part of JSON as it is.
func (v *Value) UnmarshalJSON(text []byte) error {
	*v = Value{Data: bytes.Clone(text)}
	return nil
}

// IsJSON reports whether p is JSON. A nil payload is null.
func IsJSON(p *quorusv1.Payload) bool { return p.GetEncoding() == "" || p.GetEncoding() == "json" }

// Text returns the text of a JSON payload.
func Text(p *quorusv1.Payload) []byte {
	if len(p.GetData()) == 0 {
		return []byte("null")
	}
	return p.Data
}

// JSON returns the payload for a JSON text.
func JSON(text []byte) *quorusv1.Payload { return &quorusv1.Payload{Data: text, Encoding: "json"} }

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, args...))
}

// options are those of encoding/json. The defaults of v2 would change results that journals have, such as nil slices.
var options = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))

// Encode returns the payload of a value. The payload shares no memory with it.
func Encode(value any) (*quorusv1.Payload, error) {
	switch v := value.(type) {
	case nil:
		return JSON([]byte("null")), nil
	case *Value:
		if v == nil {
			return Encode(nil)
		}
		return Encode(*v)
	case Value:
		p := &quorusv1.Payload{Data: v.Data, Encoding: v.Encoding}
		if IsJSON(p) {
			return Encode(json.RawMessage(Text(p)))
		}
		if !utf8.ValidString(v.Encoding) {
			return nil, invalid("the name of the encoding is not UTF-8")
		}
		p.Data = bytes.Clone(p.Data)
		return p, nil
	}
	kind := reflect.TypeOf(value)
	facts := factsOf(kind, false)
	if facts.problem != nil {
		return nil, facts.problem
	}
	// encoding/json calls methods with a pointer receiver only if it can take the address.
	pointer := reflect.New(kind)
	pointer.Elem().Set(reflect.ValueOf(value))
	text, err := jsonv2.Marshal(pointer.Interface(), options)
	if err != nil {
		return nil, invalid("%w", err)
	}
	if !utf8.Valid(text) {
		return nil, errNotUTF8
	}
	if isTooDeep(text) {
		return nil, invalid("it has more than %d levels of lists and objects, which nodes refuse", maxDepth)
	}
	hasLongNumber := hasDigits(text, 19)
	var seen findings
	// encoding/json replaces bytes that are not UTF-8.
	isReplaced := bytes.Contains(text, []byte("\ufffd"))
	if facts.hasInterface || hasLongNumber || isReplaced {
		if err := seen.inspect(pointer.Elem()); err != nil {
			return nil, err
		}
	}
	if hasLongNumber {
		return withShortIntegers(text, seen.largeFloats)
	}
	return JSON(text), nil
}

// maxDepth is how deep nodes let a value be nested.
const maxDepth = 127

func isTooDeep(text []byte) bool {
	if bytes.Count(text, []byte("["))+bytes.Count(text, []byte("{")) <= maxDepth {
		return false
	}
	decoder := jsontext.NewDecoder(bytes.NewReader(text), options)
	for decoder.StackDepth() <= maxDepth {
		if _, err := decoder.ReadToken(); err != nil {
			return false
		}
	}
	return true
}

// withShortIntegers refuses integers beyond 64 bits, as nodes do. encoding/json also writes floats below 1e21
// in this form, so these get an exponent.
func withShortIntegers(text []byte, floats map[string]bool) (*quorusv1.Payload, error) {
	var problem error
	text = ReplaceScalars(text, func(token []byte) []byte {
		if len(token) < 19 || bytes.ContainsAny(token, `".eE`) {
			return token
		}
		digits := string(token)
		_, signed := strconv.ParseInt(digits, 10, 64)
		_, unsigned := strconv.ParseUint(digits, 10, 64)
		if signed == nil || unsigned == nil {
			return token
		}
		if !floats[digits] {
			problem = invalid("an integer has more than 64 bits; use a string")
		}
		number, _ := strconv.ParseFloat(digits, 64)
		return strconv.AppendFloat(nil, number, 'e', -1, 64)
	})
	if problem != nil {
		return nil, problem
	}
	return JSON(text), nil
}

func hasDigits(text []byte, count int) bool {
	run := 0
	for _, c := range text {
		if c < '0' || c > '9' {
			run = 0
		} else if run++; run == count {
			return true
		}
	}
	return false
}

// Decode stores a payload in the variable that target points to. A number in an interface becomes a json.Number.
func Decode(p *quorusv1.Payload, target any) error {
	pointer := reflect.ValueOf(target)
	if pointer.Kind() != reflect.Pointer || pointer.IsNil() {
		return invalid("the target is %T, expected a pointer that is not nil", target)
	}
	raw := func() Value {
		if IsJSON(p) {
			return Value{Data: bytes.Clone(Text(p))}
		}
		return Value{Data: bytes.Clone(p.Data), Encoding: p.Encoding}
	}
	switch t := target.(type) {
	case *Value:
		*t = raw()
		return nil
	case **Value:
		if *t = new(raw()); IsJSON(p) && string(Text(p)) == "null" {
			*t = nil
		}
		return nil
	case *any:
		if !IsJSON(p) {
			*t = raw()
			return nil
		}
	}
	if !IsJSON(p) {
		return invalid("the value has the encoding %q, so only a quorus.Value can take it", p.Encoding)
	}
	facts := factsOf(pointer.Type().Elem(), true)
	if facts.problem != nil {
		return facts.problem
	}
	var err error
	if facts.hasInterface {
		decoder := json.NewDecoder(bytes.NewReader(Text(p)))
		decoder.UseNumber()
		if err = decoder.Decode(target); err == nil {
			if _, end := decoder.Token(); end != io.EOF {
				err = errors.New("text follows the JSON value")
			}
		}
	} else {
		err = json.Unmarshal(Text(p), target)
	}
	if err != nil {
		return invalid("%w", err)
	}
	return nil
}
