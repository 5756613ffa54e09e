package load

import (
	"fmt"
	"testing"

	"tenure.dev/tests/harness"
)

func TestEveryByteOfAValueIsChecked(t *testing.T) {
	harness.Equal(t, "a label without a size", Label([]byte(Padded("plain"))), "plain")
	for number := range 8 {
		label := Sized(fmt.Sprint("v", number), 200)
		value := []byte(Padded(label))
		harness.Equal(t, "the size", len(value), 200)
		harness.Equal(t, "the label", Label(value), label)

		for at := range value {
			value[at]++
			harness.Equal(t, fmt.Sprint("a change of byte ", at, " is missed"), Label(value) == label, false)
			value[at]--
			harness.Equal(t, fmt.Sprint("a cut at byte ", at, " is missed"), Label(value[:at]) == label, false)
		}
	}
}
