package payload

import (
	"encoding/json"
	"errors"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

type base struct{ ID int }

type tree struct {
	base
	Children []*tree
	cache    int `json:"-"`
}

type stamped struct {
	time.Time
	Note string
}

// ownStamped has the fields of stamped, and converts them itself.
type ownStamped stamped

func (s ownStamped) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]time.Time{s.Note: s.Time})
}

func (s *ownStamped) UnmarshalJSON(text []byte) error {
	var both map[string]time.Time
	err := json.Unmarshal(text, &both)
	for s.Note, s.Time = range both {
	}
	return err
}

func TestValuesComeBackEqual(t *testing.T) {
	for _, value := range []any{
		uint64(math.MaxUint64), int64(math.MinInt64), 1e20, -1e19, float32(1e20), "", "<é\u2028\ufffd>", `\ufffd`, []byte{0xff},
		[]int(nil), []int{}, (*int)(nil), new(0), map[int]string{1: ""}, struct{}{}, time.Hour, time.Date(2030, 1, 2, 3, 4, 5, 6, time.UTC),
		tree{base{1}, []*tree{{}, nil}, 0}, struct{ N big.Int }{*big.NewInt(7)}, map[netip.Addr]bool{netip.IPv6Loopback(): true},
		map[string]any{"n": json.Number("18446744073709551615")}, Value{[]byte{0xff}, "avro"}, Value{Data: []byte("[1]")},
		ownStamped{Note: "a"}, &ownStamped{Note: "b"}, struct{ time.Time }{},
	} {
		encoded, err := Encode(value)
		back := reflect.New(reflect.TypeOf(value))
		if err == nil {
			err = Decode(encoded, back.Interface())
		}
		if err != nil || !reflect.DeepEqual(back.Elem().Interface(), value) {
			t.Errorf("%#v came back as %#v, %v", value, back.Elem(), err)
		}
	}
}

func TestWhatWouldBeLostIsRefused(t *testing.T) {
	type hidden struct{ n int }
	type shadowed struct {
		base
		ID string
	}
	cycle := &tree{}
	cycle.Children = []*tree{cycle}
	for _, value := range []any{
		hidden{1}, []any{hidden{}}, shadowed{}, errors.New("x"), map[string]any{"err": errors.New("x")}, "\xff", map[string]int{"\xff": 1},
		[]any{&struct{ S string }{"\xff"}}, math.NaN(), new(big.Int).Lsh(big.NewInt(1), 64), json.Number("100000000000000000000"),
		map[string]big.Int{"a": {}}, make(chan int), map[bool]int{}, cycle, Value{Data: []byte("{")}, json.RawMessage("\"\xff\""),
		stamped{}, &stamped{},
	} {
		if _, err := Encode(value); !errors.Is(err, ErrInvalid) {
			t.Errorf("%T: got %v", value, err)
		}
	}
	for _, target := range []any{nil, 0, (*int)(nil), new(int8), new(string), new(error), new(hidden)} {
		if err := Decode(JSON([]byte("300")), target); !errors.Is(err, ErrInvalid) {
			t.Errorf("into %T: got %v", target, err)
		}
	}
}

func TestALargeFloatDoesNotLookLikeAnInteger(t *testing.T) {
	encoded, err := Encode([]any{1e20, "100000000000000000000", uint64(1e19)})
	if want := `[1e+20,"100000000000000000000",10000000000000000000]`; err != nil || string(encoded.Data) != want {
		t.Errorf("got %v, %v", encoded, err)
	}
}

// Journals keep these bytes, and the fingerprints of calls depend on them.
func TestTheJSONOfAValueNeverChanges(t *testing.T) {
	encoded, err := Encode(struct {
		List  []int
		Map   map[string]int
		Zero  int `json:",omitempty"`
		Time  time.Duration
		Array [1]byte
		Text  string
		Raw   json.RawMessage
	}{Map: map[string]int{"b": 1, "a": 2}, Time: time.Second, Text: "<\u2028", Raw: []byte(`{"a": "\ud83d", "a": "\u00e9"}`)})
	want := `{"List":null,"Map":{"a":2,"b":1},"Time":1000000000,"Array":[0],"Text":"<\u2028","Raw":{"a":"\ud83d","a":"\u00e9"}}`
	if err != nil || string(encoded.Data) != want {
		t.Errorf("got %v, %v", encoded, err)
	}
	if got := Escape("\"\\\n\x1f\x7f<\u2028\xff"); got != `\"\\\n\u001f`+"\x7f<\u2028\ufffd" {
		t.Errorf("got %q", got)
	}
}

func TestAValueIsAsDeepAsNodesAllow(t *testing.T) {
	for depth, want := range map[int]error{maxDepth: nil, maxDepth + 1: ErrInvalid} {
		text := `["[[",` + strings.Repeat("[", depth-1) + strings.Repeat("]", depth)
		if _, err := Encode(json.RawMessage(text)); !errors.Is(err, want) {
			t.Errorf("%d levels: got %v", depth, err)
		}
	}
}

func TestCutKeepsUTF8(t *testing.T) {
	if got := Cut("\xffééééééééé", 15); got != "\ufffdé… [cut]" {
		t.Errorf("got %q", got)
	}
}
