package journal

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// replay gives the entries of earlier attempts to their calls, in the order of the journal.
type replay struct {
	branches map[branchID]*recordedBranch
	// byAfter has the records in the order of their `after`, from the first one without a call.
	byAfter []*record
	// uncalled counts the records whose calls were not made again, and looseLeft those of them that are loose.
	uncalled, looseLeft int
	hasLoose            bool
	// patches has the index of each patch in the journal.
	patches map[string]int
	replies map[identity]bool

	ends []*end
	// ranks is the highest rank among them.
	ranks int
	// first is the index in ends of the first one that was not handed over.
	first  int
	handed int
	// waiting counts the ends that are held back although their calls were made.
	waiting int
	// If unordered is true, ends are handed over in the order of called.
	unordered bool
	called    []*end

	stop *end
	// beforeStop counts the calls and the ends that must come before the stop.
	beforeStop int

	// stale counts the ends that an earlier attempt has got, and this one has not. The others are fresh.
	stale int
	// Fresh ends are held back until isOpen, so that code is either repeated or new. atGate says that one is due.
	isOpen, atGate bool
}

// A record is a call of an earlier attempt.
type record struct {
	// Entry is the first one of the call, and index is its place in the journal.
	*Entry
	index int
	mark  fingerprint
	// ends has two entries if the function has given up a child run, and that has ended later.
	ends            []*end
	void, cancelled bool
	call            *call
}

// An end is an entry that the function gets.
type end struct {
	*Entry
	// record is nil for the stop.
	record *record
	index  int
	// rank is what `after` counts when the function has got it.
	rank          int
	fresh, handed bool
}

type recordedBranch struct {
	byID map[identity]*record
	// foreign has the records of other libraries by their number.
	foreign map[uint32]*record
	// own has the records of the branch's own goroutine, from the first one without a call.
	own      []*record
	hasLoose bool
}

func endsCall(entry *Entry) bool {
	return entry.Kind == kindStep || entry.Kind == kindWait || entry.Kind == kindPublish
}

func newReplay(entries []*Entry) replay {
	if len(entries) == 0 {
		return replay{isOpen: true}
	}
	r := replay{branches: map[branchID]*recordedBranch{}, patches: map[string]int{}, replies: map[identity]bool{}}
	for _, rec := range r.read(entries) {
		r.add(rec)
	}
	for _, branch := range r.branches {
		// A child that began again after a retry stands later in the journal than in the code.
		slices.SortStableFunc(branch.own, func(a, b *record) int { return cmp.Compare(a.mark.position, b.mark.position) })
	}
	slices.SortStableFunc(r.byAfter, func(a, b *record) int { return cmp.Compare(a.After, b.After) })
	r.markFresh()
	r.passed(-1)
	return r
}

// voidEnds returns the indexes of the failures of child runs that no call has followed before a RETRY.
func voidEnds(entries []*Entry) map[int]bool {
	void, got := map[int]bool{}, 0
	var ends []int
	for i, entry := range entries {
		if got = max(got, int(entry.After)); endsCall(entry) {
			ends = append(ends, i)
		} else if entry.Kind == kindRetry && got < len(ends) {
			for _, last := range ends[got:] {
				void[last] = entries[last].Kind == kindWait && entries[last].Failure != nil
			}
			ends = slices.DeleteFunc(ends, func(i int) bool { return void[i] })
		}
	}
	return void
}

// read joins the entries of each call.
func (r *replay) read(entries []*Entry) (records []*record) {
	begun, children, rank := map[uint32]*record{}, map[string]*record{}, 0
	void := voidEnds(entries)
	for i, entry := range entries {
		rec := begun[entry.Begin]
		switch {
		case void[i]:
		case entry.Kind == kindBegin:
			rec = &record{Entry: entry, index: i}
			records, begun[uint32(i+1)] = append(records, rec), rec
			if entry.Child != "" {
				children[string(entry.Fingerprint)] = rec
			}
		case entry.Kind == kindCancel && rec != nil:
			rec.cancelled = true
		case entry.Kind == kindPatch:
			r.patches[entry.Name] = i
		case entry.Kind == kindRetry:
			for _, rec := range begun {
				rec.void = len(rec.ends) == 0
			}
		case entry.Kind == kindStop && r.stop == nil:
			r.stop = &end{Entry: entry, index: i, rank: rank}
			r.beforeStop, r.ends = len(r.ends)+1, append(r.ends, r.stop)
		case endsCall(entry):
			if _, ours := fingerprintOf(entry); rec == nil && ours {
				// The failure of a wait for a child does not end the child, so it names no BEGIN.
				rec = children[string(entry.Fingerprint)]
			}
			if rec == nil || rec.void {
				rec = &record{Entry: entry, index: i}
				records = append(records, rec)
			}
			rank++
			r.ranks = rank
			e := &end{Entry: entry, record: rec, index: i, rank: rank}
			r.ends, rec.ends = append(r.ends, e), append(rec.ends, e)
		}
	}
	return records
}

func (r *replay) add(rec *record) {
	var ours bool
	rec.mark, ours = fingerprintOf(rec.Entry)
	branch := r.branches[rec.mark.branch]
	if branch == nil {
		branch = &recordedBranch{byID: map[identity]*record{}, foreign: map[uint32]*record{}}
		r.branches[rec.mark.branch] = branch
	}
	if ours {
		branch.byID[rec.mark.call] = rec
	} else {
		branch.foreign[rec.mark.position] = rec
	}
	if rec.void {
		return
	}
	if rec.Kind == kindPublish && rec.SignalId != "" {
		r.replies[rec.mark.call] = true
	}
	r.byAfter = append(r.byAfter, rec)
	r.uncalled++
	if r.stop != nil && rec.index < r.stop.index {
		r.beforeStop++
	}
	if rec.mark.loose {
		branch.hasLoose, r.hasLoose = true, true
		r.looseLeft++
	} else {
		branch.own = append(branch.own, rec)
	}
}

// markFresh marks the last end, and those that a node has appended together with it.
func (r *replay) markFresh() {
	if r.isOpen = len(r.ends) == 0; r.isOpen {
		return
	}
	last := r.ends[len(r.ends)-1]
	isTogether := func(e *end) bool { return e.Kind == kindWait && e.Signal == "" && proto.Equal(e.EndedAt, last.EndedAt) }
	got := 0
	for i, e := range slices.Backward(r.ends) {
		if e != last && !(isTogether(last) && isTogether(e) && e.rank > got) {
			r.stale = i + 1
			return
		}
		e.fresh, got = true, max(got, int(e.After))
	}
}

// passed notes that the function has got to this index of the journal.
func (r *replay) passed(index int) {
	if r.stop != nil && index < r.stop.index {
		if r.beforeStop--; r.beforeStop == 0 {
			r.called = append(r.called, r.stop)
			r.waiting++
		}
	}
}

// match returns the record of the call, or nil.
func (r *replay) match(c *call, mark fingerprint) (*record, *Mistake) {
	branch := r.branches[mark.branch]
	if branch == nil {
		return nil, nil
	}
	rec := branch.byID[mark.call]
	if other := branch.foreign[mark.position]; rec == nil && c.own && other != nil {
		if other.Name == c.entry.Name && (other.Kind == c.entry.Kind || other.Kind == kindBegin) {
			rec = other
		}
	}
	if rec != nil && rec.call != nil {
		rec = nil
	}
	if rec != nil && rec.void {
		return rec, nil
	}
	if branch.own = skipCalled(branch.own); c.own && len(branch.own) > 0 {
		// Beside loose goroutines, the branch may make its recorded calls in another order.
		switch expected := branch.own[0]; {
		case rec == expected || rec != nil && branch.hasLoose:
		case expected.isReceiveOf(c):
			rec = expected
		case expected.Name == c.entry.Name:
			return nil, orderChanged("call %d is `%s`, but an earlier attempt made it with other arguments", mark.position, expected.Name)
		default:
			return nil, orderChanged("call %d is `%s`, but an earlier attempt recorded `%s` there", mark.position, c.entry.Name, expected.Name)
		}
	}
	if rec == nil {
		return nil, nil
	}
	if rec.mark.inputKey == mark.inputKey && rec.mark.input != mark.input {
		return nil, orderChanged("an earlier attempt called `%s` with another input", c.entry.Name)
	}
	rec.call = c
	r.called = append(r.called, rec.ends...)
	r.waiting += len(rec.ends)
	r.uncalled--
	if rec.mark.loose {
		r.looseLeft--
	}
	r.passed(rec.index)
	return rec, nil
}

// isReceiveOf reports whether both wait for signals, and c could have ended as the record says.
func (rec *record) isReceiveOf(c *call) bool {
	switch {
	case len(c.wait.GetSignals()) == 0 || !strings.HasPrefix(rec.Name, "receive ") || rec.Undo != "":
		return false
	case len(rec.ends) == 0:
		// Only the entry of [Recording.AddOpenWait] has names. Each of them may wake the function.
		isDropped := func(name string) bool { return name != "" && !slices.Contains(c.wait.Signals, name) }
		return !slices.ContainsFunc(strings.Split(rec.Signal, ", "), isDropped)
	}
	e := rec.ends[0]
	if e.Kind != kindWait {
		return e.Failure.GetType() == "Canceled" || e.Failure.GetType() == "DeadlineExceeded"
	}
	return slices.Contains(c.wait.Signals, e.Signal) || e.Signal == "" && c.wait.Time != nil
}

// hasFailed reports whether the call has failed in the worker, and not in the cluster.
func (rec *record) hasFailed() bool { return len(rec.ends) > 0 && rec.ends[0].Kind == kindStep }

func skipCalled(records []*record) []*record {
	for len(records) > 0 && records[0].call != nil {
		records = records[1:]
	}
	return records
}

// next returns an end that the function may get now, or nil. An end is held back until all calls were made again that
// an earlier attempt made without having it.
func (r *replay) next() *end {
	if r.atGate = false; r.waiting == 0 {
		return nil
	}
	for r.ends[r.first].handed {
		r.first++
	}
	e := r.ends[r.first]
	switch r.byAfter = skipCalled(r.byAfter); {
	case r.unordered:
		for r.called[0].handed {
			r.called = r.called[1:]
		}
		e = r.called[0]
	case e == r.stop:
		if r.beforeStop > 0 {
			return nil
		}
	case e.record.call == nil || len(r.byAfter) > 0 && int(r.byAfter[0].After) < e.rank:
		return nil
	}
	if r.atGate = e.fresh && !r.isOpen; r.atGate {
		return nil
	}
	if !e.fresh {
		r.stale--
	}
	e.handed = true
	r.handed++
	r.waiting--
	r.passed(e.index)
	return e
}

// expected returns the records of a branch's own goroutine, from the first one whose call it has not made again.
func (r *replay) expected(id branchID) []*record {
	if branch := r.branches[id]; branch != nil {
		return skipCalled(branch.own)
	}
	return nil
}

func (r *replay) done() bool { return r.handed == len(r.ends) && r.uncalled == 0 }

// repeats reports whether the code that runs now has run in an earlier attempt.
func (r *replay) repeats() bool { return !r.isOpen || r.stale > 0 || r.uncalled > 0 }

func (r *replay) missesLooseCall() bool { return r.looseLeft > 0 }

// missed returns the first entry whose call was not made again, or nil.
func (r *replay) missed() *Entry {
	if r.byAfter = skipCalled(r.byAfter); len(r.byAfter) > 0 {
		return r.byAfter[0].Entry
	}
	return nil
}

// cut shortens a text at the border of a character.
func cut(text string, bytes int) string {
	if len(text) <= bytes {
		return text
	}
	for !utf8.RuneStart(text[bytes]) {
		bytes--
	}
	return text[:bytes]
}
