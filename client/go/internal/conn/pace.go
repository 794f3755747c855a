package conn

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	firstPause = 50 * time.Millisecond
	// maxPause is short enough for several rounds to fit into a lease.
	maxPause = time.Second
)

// Rotation decides which node is tried next, and after which pause. The failure of one node says nothing about
// the others, so only a whole round of failures is followed by a pause. That doubles with each round.
type Rotation struct{ failures, rounds int }

// Next returns the node after failed, and the pause before it is tried.
func (r *Rotation) Next(nodes []*Node, failed *Node) (*Node, time.Duration) {
	next := nodes[(slices.Index(nodes, failed)+1)%len(nodes)]
	if r.failures++; r.failures < len(nodes) {
		return next, 0
	}
	bound := min(firstPause<<min(r.rounds, 10), maxPause)
	r.failures = 0
	r.rounds++
	return next, bound/2 + rand.N(bound/2)
}

const (
	maxTokens                 = 50
	tokensPerSecond           = 10
	tokensPerSuccess          = 0.1
	tokensPerSuccessfulRepeat = 2
)

// budget limits how often a client repeats calls that a busy node has refused, or the refusals alone would keep it busy.
// A repeat needs a token. Tokens come with time, and with calls that succeed.
type budget struct {
	mu        sync.Mutex
	spent     float64
	countedAt time.Time
}

func (b *budget) take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	b.spent, b.countedAt = max(b.spent-now.Sub(b.countedAt).Seconds()*tokensPerSecond, 0), now
	if b.spent+1 > maxTokens {
		return false
	}
	b.spent++
	return true
}

func (b *budget) succeeded(hadToken bool) {
	earned := tokensPerSuccess
	if hadToken {
		earned = tokensPerSuccessfulRepeat
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.spent = max(b.spent-earned, 0)
}
