package payload

import (
	"encoding"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

var errNotUTF8 = invalid("a string is not UTF-8; use []byte")

// CheckType returns an error if values of this type can't be written as JSON and read again.
func CheckType(t reflect.Type) error {
	if err := CheckWritable(t); err != nil {
		return err
	}
	return CheckReadable(t)
}

// CheckWritable returns an error if [Encode] refuses each value of this type.
func CheckWritable(t reflect.Type) error { return factsOf(t, false).problem }

// CheckReadable returns an error if [Decode] refuses each target of this type.
func CheckReadable(t reflect.Type) error { return factsOf(t, true).problem }

type facts struct {
	problem      error
	hasInterface bool
}

type use struct {
	t           reflect.Type
	reading     bool
	addressable bool
}

var knownFacts sync.Map // of use to facts

func factsOf(t reflect.Type, reading bool) facts { return factsOfUse(use{t, reading, true}) }

func factsOfUse(u use) facts {
	if known, ok := knownFacts.Load(u); ok {
		return known.(facts)
	}
	var found facts
	found.problem = found.visit(u, map[use]bool{})
	knownFacts.Store(u, found)
	return found
}

func (u use) implements(contract reflect.Type) bool {
	return u.t.Implements(contract) || (u.addressable || u.reading) && reflect.PointerTo(u.t).Implements(contract)
}

func (u use) convertsToText() bool {
	if u.reading {
		return u.implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	}
	return u.implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// convertsItself reports whether the type has its own method for the conversion.
func (u use) convertsItself() bool {
	if u.reading {
		return u.convertsToText() || u.implements(reflect.TypeFor[json.Unmarshaler]())
	}
	return u.convertsToText() || u.implements(reflect.TypeFor[json.Marshaler]())
}

func (f *facts) visit(u use, seen map[use]bool) error {
	if seen[u] {
		return nil
	}
	seen[u] = true
	t := u.t
	if t.Kind() == reflect.Interface {
		f.hasInterface = true
		if u.reading && t.NumMethod() > 0 {
			return invalid("JSON can't be read into the interface %v; use a concrete type", t)
		}
		return nil
	}
	if u.convertsItself() {
		return nil
	}
	switch t.Kind() {
	case reflect.Chan, reflect.Func, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return invalid("JSON has no form for %v", t)
	case reflect.Pointer, reflect.Slice:
		return f.visit(use{t.Elem(), u.reading, true}, seen)
	case reflect.Array:
		return f.visit(use{t.Elem(), u.reading, u.addressable}, seen)
	case reflect.Map:
		key := t.Key().Kind()
		isPlain := key == reflect.String || key >= reflect.Int && key <= reflect.Uintptr
		if !isPlain && !(use{t.Key(), u.reading, false}).convertsToText() {
			return invalid("JSON has no form for the keys of %v", t)
		}
		return f.visit(use{t.Elem(), u.reading, false}, seen)
	case reflect.Struct:
		return f.visitFields(u, seen, map[string]bool{}, map[reflect.Type]bool{})
	}
	return nil
}

// visitFields also visits the fields of embedded structs, whose names share one JSON object.
func (f *facts) visitFields(u use, seen map[use]bool, names map[string]bool, embedded map[reflect.Type]bool) error {
	embedded[u.t] = true
	for field := range u.t.Fields() {
		tag := field.Tag.Get("json")
		if tag == "-" || field.Name == "_" {
			continue
		}
		name, _, _ := strings.Cut(tag, ",")
		inner := use{field.Type, u.reading, u.addressable}
		isPointer := field.Type.Kind() == reflect.Pointer
		if isPointer {
			inner = use{field.Type.Elem(), u.reading, true}
		}
		embeds := field.Anonymous && inner.t.Kind() == reflect.Struct
		if !field.IsExported() && (!embeds || isPointer && u.reading) {
			return invalid("JSON would lose the unexported field %s of %v; export it, or tag it with `json:\"-\"`", field.Name, u.t)
		}
		if embeds && name == "" {
			if embedded[inner.t] {
				return invalid("JSON would lose a field of %v, because %v is embedded twice", u.t, inner.t)
			}
			if err := f.visitFields(inner, seen, names, embedded); err != nil {
				return err
			}
			continue
		}
		if name == "" {
			name = field.Name
		}
		if names[name] {
			return invalid("JSON would lose a field of %v, because two have the name %q", u.t, name)
		}
		names[name] = true
		if err := f.visit(inner, seen); err != nil {
			return err
		}
	}
	return nil
}

// findings are what only the value shows, not its type.
type findings struct {
	// largeFloats has the floats that encoding/json writes like integers beyond 64 bits.
	largeFloats map[string]bool
}

// inspect needs a value that encoding/json has accepted, because that has no cycle.
func (f *findings) inspect(v reflect.Value) error {
	if v.Kind() != reflect.Interface && (use{v.Type(), false, v.CanAddr()}).convertsItself() {
		return nil
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return errNotUTF8
		}
	case reflect.Float32, reflect.Float64:
		if math.Abs(v.Float()) >= 1<<63 {
			if f.largeFloats == nil {
				f.largeFloats = map[string]bool{}
			}
			f.largeFloats[strconv.FormatFloat(v.Float(), 'f', -1, v.Type().Bits())] = true
		}
	case reflect.Interface:
		if v.IsNil() {
			return nil
		}
		if err := factsOfUse(use{v.Elem().Type(), false, false}).problem; err != nil {
			return err
		}
		return f.inspect(v.Elem())
	case reflect.Pointer:
		if !v.IsNil() {
			return f.inspect(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			if err := f.inspect(v.Index(i)); err != nil {
				return err
			}
		}
	case reflect.Map:
		for key, element := range v.Seq2() {
			if key.Kind() == reflect.String && !utf8.ValidString(key.String()) {
				return errNotUTF8
			}
			if err := f.inspect(element); err != nil {
				return err
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.Tag.Get("json") == "-" || field.Name == "_" {
				continue
			}
			if err := f.inspect(value); err != nil {
				return err
			}
		}
	}
	return nil
}
