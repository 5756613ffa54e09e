package disk

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"tenure.dev/tests/harness"
)

// value stands for the bytes of one put, which follow from it.
type value struct {
	// marker is a random number that no other value has.
	marker uint64
	size   int
}

// A value has the tag and then its marker at this place. The tag is too short for a compression to
// replace it, and random bytes surround both. So they stand in the files as they are.
const (
	tag   = "\xd7\x9e"
	tagAt = 32
)

func (v value) content() []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], v.marker)
	content := make([]byte, v.size)
	_, _ = rand.NewChaCha8(seed).Read(content)
	copy(content[tagAt:], binary.LittleEndian.AppendUint64([]byte(tag), v.marker))
	return content
}

// search reads every file below a directory. For each number that follows a tag, it returns a file
// that has the number.
func search(t *testing.T, dir string) map[uint64]string {
	t.Helper()
	found := map[uint64]string{}
	harness.Must(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		var rest []byte
		if err == nil && entry.Type().IsRegular() {
			rest, err = os.ReadFile(path)
		}
		for {
			if _, rest, _ = bytes.Cut(rest, []byte(tag)); len(rest) < 8 {
				break
			}
			found[binary.LittleEndian.Uint64(rest)] = path[len(dir)+1:]
		}
		// The member runs, and may remove a file meanwhile.
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}))
	return found
}
