package journal

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"unicode/utf8"
)

// branchID is zero for the function itself.
type branchID [10]byte

func (parent branchID) child(name string, count int) branchID {
	sum := sha256.Sum256(fmt.Appendf(parent[:], "%d %s", count, name))
	return branchID(sum[:])
}

type identity [12]byte

func callID(request Request, count int) identity {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %d %s%s", request.Kind, count, len(request.Name), request.Name, request.Args))
	return identity(sum[:])
}

func checksum(input []byte) uint16 {
	if input == nil {
		return 0
	}
	sum := sha256.Sum256(input)
	return max(binary.BigEndian.Uint16(sum[:]), 1)
}

// A fingerprint identifies a call in all attempts. Journals keep it, so its bytes must never change.
type fingerprint struct {
	loose  bool
	branch branchID
	// position is the number of the call among those of the branch's own goroutine.
	position uint32
	call     identity
	// input is zero if the call has none.
	input uint16
	// inputKey is the checksum of [Request.InputKey]. Inputs are compared only if it is equal.
	inputKey uint16
}

const fingerprintBytes = 31

func (f fingerprint) bytes() []byte {
	data := append(make([]byte, 0, fingerprintBytes), 'G')
	if f.loose {
		data[0] = 'g'
	}
	data = binary.BigEndian.AppendUint32(append(data, f.branch[:]...), f.position)
	data = binary.BigEndian.AppendUint16(append(data, f.call[:]...), f.input)
	return binary.BigEndian.AppendUint16(data, f.inputKey)
}

// fingerprintOf returns false for an entry of another library. That counts as a call of the function itself.
func fingerprintOf(entry *Entry) (fingerprint, bool) {
	data := entry.Fingerprint
	if len(data) != fingerprintBytes || !slices.Contains([]byte("GgEe"), data[0]) {
		return fingerprint{position: entry.Call}, false
	}
	position, input, inputKey := binary.BigEndian.Uint32(data[11:]), binary.BigEndian.Uint16(data[27:]), binary.BigEndian.Uint16(data[29:])
	return fingerprint{data[0] == 'g' || data[0] == 'e', branchID(data[1:]), position, identity(data[15:]), input, inputKey}, true
}

// AsEncrypted returns the fingerprint for a result that the worker has encrypted.
func AsEncrypted(fingerprint []byte) []byte {
	marked := slices.Clone(fingerprint)
	marked[0] -= 'G' - 'E'
	return marked
}

// IsPlain reports whether the result of an entry is surely the one that its step returned. That may be an encrypted
// text, which a worker without keys passes on.
func IsPlain(entry *Entry) bool {
	_, ours := fingerprintOf(entry)
	return ours && (entry.Fingerprint[0] == 'G' || entry.Fingerprint[0] == 'g')
}

// replay gives the entries of earlier attempts to their calls, in the order of the journal.
type replay struct {
	entries  []recorded
	branches map[branchID]*recordedBranch
	// byAfter has the indexes of the entries in the order of their `after`, from the first one without a call.
	byAfter []int
	// first is the index of the first entry that was not handed over.
	first  int
	handed int
	// waiting counts the calls whose entries are held back.
	waiting int
	// looseLeft counts the entries of loose calls that were not made again.
	looseLeft int
	hasLoose  bool
	// If unordered is true, entries are handed over in the order of called.
	unordered bool
	called    []int
}

type recorded struct {
	*Entry
	mark   fingerprint
	call   *call
	handed bool
}

type recordedBranch struct {
	byID map[identity]int
	// foreign has the entries of other libraries by their number.
	foreign map[uint32]int
	// own has the entries of the branch's own goroutine, from the first one without a call.
	own      []int
	hasLoose bool
}

func newReplay(entries []*Entry) replay {
	if len(entries) == 0 {
		return replay{}
	}
	r := replay{branches: map[branchID]*recordedBranch{}}
	for i, entry := range entries {
		mark, ours := fingerprintOf(entry)
		r.entries, r.byAfter = append(r.entries, recorded{Entry: entry, mark: mark}), append(r.byAfter, i)
		branch := r.branches[mark.branch]
		if branch == nil {
			branch = &recordedBranch{byID: map[identity]int{}, foreign: map[uint32]int{}}
			r.branches[mark.branch] = branch
		}
		if ours {
			branch.byID[mark.call] = i
		} else {
			branch.foreign[mark.position] = i
		}
		if mark.loose {
			branch.hasLoose, r.hasLoose = true, true
			r.looseLeft++
		} else {
			branch.own = append(branch.own, i)
		}
	}
	slices.SortStableFunc(r.byAfter, func(a, b int) int { return cmp.Compare(entries[a].After, entries[b].After) })
	return r
}

// match reports whether the call has an entry, and then sets its index.
func (r *replay) match(c *call, mark fingerprint) (bool, *Mistake) {
	branch := r.branches[mark.branch]
	if branch == nil {
		return false, nil
	}
	i, found := branch.byID[mark.call]
	if !found && c.own {
		i, found = branch.foreign[mark.position]
		found = found && r.entries[i].Kind == c.entry.Kind && r.entries[i].Name == c.entry.Name
	}
	found = found && r.entries[i].call == nil
	branch.own = r.skipCalled(branch.own)
	// Beside loose goroutines, the branch may make its recorded calls in another order.
	if c.own && len(branch.own) > 0 && (!found || i != branch.own[0] && !branch.hasLoose) {
		expected := r.entries[branch.own[0]].Name
		if expected == c.entry.Name {
			return false, orderChanged("call %d is `%s`, but an earlier attempt made it with other arguments", mark.position, expected)
		}
		return false, orderChanged("call %d is `%s`, but an earlier attempt recorded `%s` there", mark.position, c.entry.Name, expected)
	}
	if found {
		if was := r.entries[i].mark; was.inputKey == mark.inputKey && was.input != mark.input {
			return false, orderChanged("an earlier attempt called `%s` with another input", c.entry.Name)
		}
		r.entries[i].call, c.index = c, i
		r.called = append(r.called, i)
		r.waiting++
		if r.entries[i].mark.loose {
			r.looseLeft--
		}
	}
	return found, nil
}

func (r *replay) skipCalled(indexes []int) []int {
	for len(indexes) > 0 && r.entries[indexes[0]].call != nil {
		indexes = indexes[1:]
	}
	return indexes
}

// next returns a call that may get its entry now, or nil. An entry is held back until all calls were made again that
// an earlier attempt made without having it.
func (r *replay) next() *call {
	if r.waiting == 0 {
		return nil
	}
	for r.entries[r.first].handed {
		r.first++
	}
	i := r.first
	if r.unordered {
		for r.entries[r.called[0]].handed {
			r.called = r.called[1:]
		}
		i = r.called[0]
	} else if r.byAfter = r.skipCalled(r.byAfter); r.entries[i].call == nil || len(r.byAfter) > 0 && int(r.entries[r.byAfter[0]].After) <= i {
		return nil
	}
	r.entries[i].handed = true
	r.handed++
	r.waiting--
	return r.entries[i].call
}

// expects reports whether the goroutine of a branch has recorded calls that it has not made again.
func (r *replay) expects(id branchID) bool {
	branch := r.branches[id]
	return branch != nil && len(r.skipCalled(branch.own)) > 0
}

func (r *replay) done() bool { return r.handed == len(r.entries) }

func (r *replay) missesLooseCall() bool { return r.looseLeft > 0 }

// missed returns the first entry whose call was not made again, or nil.
func (r *replay) missed() *Entry {
	for _, entry := range r.entries[r.first:] {
		if entry.call == nil {
			return entry.Entry
		}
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
