package journal

import (
	"bytes"
	"runtime"
	"runtime/metrics"
)

// goroutineID tells whether two calls come from one goroutine. It is never recorded.
type goroutineID uint64

// currentGoroutine reads the first line of the stack trace, "goroutine 7 [running]:". Go has no other way.
func currentGoroutine() goroutineID {
	var buffer [32]byte
	var id goroutineID
	for _, digit := range bytes.TrimPrefix(buffer[:runtime.Stack(buffer[:], false)], []byte("goroutine ")) {
		if digit < '0' || digit > '9' {
			break
		}
		id = id*10 + goroutineID(digit-'0')
	}
	if id == 0 {
		panic("quorus: the stack traces of this version of Go have no number of the goroutine")
	}
	return id
}

// goroutineCount compares the goroutines that the process has started with those that the journal has started.
type goroutineCount struct {
	before, known uint64
}

func (g *goroutineCount) begin() { g.before = goroutinesCreated() }

func (g *goroutineCount) allKnown() bool { return goroutinesCreated() == g.before+g.known }

func goroutinesCreated() uint64 {
	samples := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	if metrics.Read(samples); samples[0].Value.Kind() != metrics.KindUint64 {
		return 0
	}
	return samples[0].Value.Uint64()
}
