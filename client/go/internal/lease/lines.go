package lease

import (
	"time"

	"quorus.invalid/go/quorusv1"
)

const (
	// Of the lines that wait for a heartbeat, partBytes of the first ones are kept, and as many of the last ones.
	partBytes = 128 << 10
	// lineOverhead is the size of a line without its text.
	lineOverhead = 32
)

// lines has the log lines of an attempt that were not sent yet. Their numbers tell readers which are missing.
type lines struct {
	first, last           []*quorusv1.LogLine
	firstBytes, lastBytes int
	written               uint32
	newestSent            *quorusv1.LogLine
}

func (l *lines) bytes() int { return l.firstBytes + l.lastBytes }

func (l *lines) push(at time.Time, text string) {
	l.written++
	l.keep(&quorusv1.LogLine{TimeMs: at.UnixMilli(), Stream: "worker", Text: text, Number: l.written})
}

func (l *lines) take() []*quorusv1.LogLine {
	all := append(l.first, l.last...)
	if len(all) > 0 {
		*l = lines{written: l.written, newestSent: all[len(all)-1]}
	}
	return all
}

// streamClosed sends the newest line again. The stream may have lost lines, and only a later line shows the gap.
func (l *lines) streamClosed() {
	if l.newestSent != nil && l.bytes() == 0 {
		l.keep(l.newestSent)
	}
	l.newestSent = nil
}

func (l *lines) keep(line *quorusv1.LogLine) {
	if l.firstBytes < partBytes {
		l.firstBytes += len(line.Text) + lineOverhead
		l.first = append(l.first, line)
		return
	}
	l.lastBytes += len(line.Text) + lineOverhead
	l.last = append(l.last, line)
	for l.lastBytes > partBytes {
		l.lastBytes -= len(l.last[0].Text) + lineOverhead
		l.last = l.last[1:]
	}
}
