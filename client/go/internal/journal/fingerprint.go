package journal

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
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

// callKey is equal for all entries of one call.
func callKey(entry *Entry) string {
	if mark, ours := fingerprintOf(entry); ours {
		return string(mark.branch[:]) + string(mark.call[:])
	}
	return fmt.Sprintf("%d %q %x", entry.Call, entry.Name, entry.Fingerprint)
}

// ToUndo returns the entries of Task.undo that must be undone, newest first. A BEGIN stands for a step in doubt.
func ToUndo(entries []*Entry) (selected []*Entry) {
	seen := map[string]bool{}
	for _, entry := range slices.Backward(entries) {
		key := callKey(entry)
		if entry.Failure != nil || entry.Kind == kindBegin && (entry.Child != "" || seen[key]) {
			continue
		}
		seen[key], selected = true, append(selected, entry)
	}
	return selected
}
