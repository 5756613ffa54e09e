package load

// A history keeps only the label of a value. A label may end in a size. The value is then the label
// and as many further bytes, which follow from the label. So each read can check all of its bytes.

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

const (
	beforeSize    = "#"
	beforePadding = "|"
)

// Sized returns a label whose value has this many bytes, unless the label alone is longer.
func Sized(label string, size int) string { return label + beforeSize + strconv.Itoa(size) }

// Padded returns the value of a label. One value in four compresses well.
func Padded(label string) string { return string(padded(label)) }

func padded(label string) []byte {
	_, digits, _ := strings.Cut(label, beforeSize)
	size, _ := strconv.Atoi(digits)
	head := label + beforePadding
	if size < len(head) || size > valueBytesMax {
		return []byte(label)
	}

	value := make([]byte, size)
	copy(value, head)
	if seed := sha256.Sum256([]byte(label)); seed[0]%4 != 0 {
		_, _ = rand.NewChaCha8(seed).Read(value[len(head):])
	}
	return value
}

// Label returns the label of a value. A value with other bytes than its label says gets a text that
// no other value has.
func Label(value []byte) string {
	label, _, _ := bytes.Cut(value, []byte(beforePadding))
	if !bytes.Equal(padded(string(label)), value) {
		return fmt.Sprintf("%.40q, but with %d other bytes of hash %.8x", label, len(value), sha256.Sum256(value))
	}
	return string(label)
}

const valueBytesMax = 1_000_000

// realSize draws the size of an object. Many lie around 4 KiB, where blob files begin.
func realSize(random *rand.Rand) int {
	switch n := random.IntN(300); {
	case n < 1:
		return valueBytesMax
	case n < 4:
		return 100_000 + random.IntN(200_000)
	case n < 60:
		return 4_096 + random.IntN(16_000)
	case n < 120:
		return 3_950 + random.IntN(200)
	case n < 240:
		return 100 + random.IntN(3_000)
	default:
		return 20
	}
}
