package conn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorus.invalid/go/internal/vectors"
)

var usual = Limits{Timeout: 30 * time.Second, Idempotent: true}

// unreachedNodes are never dialled: the tests answer for them.
func unreachedNodes(t *testing.T, count int) *Nodes {
	var settings Settings
	for i := range count {
		settings.Endpoints = append(settings.Endpoints, fmt.Sprintf("node-%d.invalid:1", i))
	}
	nodes, err := New(settings)
	if err != nil {
		t.Fatal(err)
	}
	nodes.preparation = share(func() error { return nil })
	t.Cleanup(nodes.Close)
	return nodes
}

func codeOf(t *testing.T, name string) (code codes.Code) {
	if err := code.UnmarshalJSON([]byte(strconv.Quote(name))); err != nil {
		t.Fatal(err)
	}
	return code
}

func answer(t *testing.T, code string, delay time.Duration) error {
	switch code {
	case "OK":
		return nil
	case "NO_ANSWER":
		return Broken("no answer")
	}
	s := status.New(codeOf(t, code), "refused")
	if delay > 0 {
		s, _ = s.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
	}
	return answerOf(s)
}

func TestRetryVectors(t *testing.T) {
	var file struct {
		Vectors []struct {
			Name  string
			Nodes int
			Tries []struct {
				Node           int
				Code, Reported string
				RetryAfter     time.Duration   `json:"retry_after_ms"`
				Wait           []time.Duration `json:"wait_ms"`
			}
		}
	}
	vectors.Load(t, "retries.json", &file)
	for _, v := range file.Vectors {
		t.Run(v.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes, count, previous := unreachedNodes(t, v.Nodes), 0, time.Now()
				err := nodes.repeat(t.Context(), usual, true, func(_ context.Context, node *Node) error {
					if count == len(v.Tries) {
						t.Fatal("a try too many")
					}
					try := v.Tries[count]
					if got := slices.Index(nodes.All(), node); got != try.Node {
						t.Errorf("try %d asks node %d", count, got)
					}
					if count > 0 {
						if wait, pause := v.Tries[count-1].Wait, time.Since(previous); pause < wait[0]*time.Millisecond || pause > wait[1]*time.Millisecond {
							t.Errorf("try %d comes after %v", count, pause)
						}
					}
					count, previous = count+1, time.Now()
					return answer(t, try.Code, try.RetryAfter*time.Millisecond)
				})
				last := v.Tries[len(v.Tries)-1]
				if last.Reported != "" {
					if last.Code = last.Reported; err.(*APIError).Reason != "OUTCOME_UNKNOWN" {
						t.Errorf("got %v", err)
					}
				}
				if count != len(v.Tries) || status.Code(err) != codeOf(t, last.Code) {
					t.Errorf("got %v after %d tries", err, count)
				}
			})
		})
	}
}

func TestACallEndsWithItsTimeItsContextOrItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, count := unreachedNodes(t, 1), 0
		broken := func(context.Context, *Node) error { count++; return Broken("no answer") }
		if err := nodes.repeat(t.Context(), Limits{Timeout: time.Minute}, false, broken); count != 1 || !errors.Is(err, ErrUnavailable) {
			t.Errorf("not idempotent: %v after %d tries", err, count)
		}
		began := time.Now()
		if err := nodes.repeat(t.Context(), usual, false, broken); !errors.Is(err, ErrUnavailable) || time.Since(began) > usual.Timeout {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := nodes.repeat(ctx, usual, false, broken); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		time.AfterFunc(time.Second, nodes.Close)
		if err := nodes.repeat(t.Context(), usual, false, broken); err != ErrClosed {
			t.Errorf("got %v", err)
		}
	})
}

func TestRepeatsAtABusyNodeHaveABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		count := 0
		err := unreachedNodes(t, 1).repeat(t.Context(), usual, true, func(context.Context, *Node) error {
			count++
			return answer(t, "RESOURCE_EXHAUSTED", time.Millisecond)
		})
		if !errors.Is(err, ErrUnavailable) || status.Code(err) != codes.ResourceExhausted || count > maxTokens+30*tokensPerSecond {
			t.Errorf("got %v after %d tries", err, count)
		}
	})
}

func TestBadSettingsAreRefusedBeforeAnyConnection(t *testing.T) {
	for name, settings := range map[string]Settings{
		"no port":           {Endpoints: []string{"node.invalid"}},
		"a key without TLS": {Endpoints: []string{"node.invalid:1"}, Key: "k"},
		"a key with spaces": {Endpoints: []string{"localhost:1"}, Key: "a b"},
		"TLS without trust": {Endpoints: []string{"https://node.invalid:1"}},
		"a short hash":      {Endpoints: []string{"https://node.invalid:1"}, CAHash: "abcd"},
	} {
		if _, err := New(settings); !errors.Is(err, ErrInvalidConfig) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
