package restore

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"tenure.dev/tests/harness"
)

func packed[W io.WriteCloser](open func(io.Writer) W, content []byte) []byte {
	var out bytes.Buffer
	w := open(&out)
	_, _ = w.Write(content)
	_ = w.Close()
	return out.Bytes()
}

func zipped(files ...[]byte) []byte {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for number, content := range files {
		file, _ := w.Create(fmt.Sprint("backup/", number))
		_, _ = file.Write(content)
	}
	_ = w.Close()
	return out.Bytes()
}

func tarred(files ...[]byte) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for number, content := range files {
		_ = w.WriteHeader(&tar.Header{Name: fmt.Sprint("member/", number), Size: int64(len(content))})
		_, _ = w.Write(content)
	}
	_ = w.Close()
	return out.Bytes()
}

// zstdFrame has the content in raw blocks, and then so many blocks of 128 KiB of zeros (RFC 8878).
func zstdFrame(content []byte, zeroBlocks int) []byte {
	const blockBytes, repeats, last = 128 << 10, 1 << 1, 1
	frame := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 0x38}
	block := func(length, flags int, content []byte) {
		frame = append(append(frame, binary.LittleEndian.AppendUint32(nil, uint32(length<<3|flags))[:3]...), content...)
	}
	for part := range slices.Chunk(content, blockBytes) {
		block(len(part), 0, part)
	}
	for range zeroBlocks {
		block(blockBytes, repeats, []byte{0})
	}
	block(0, last, nil)
	return frame
}

// TestPackedSnapshots takes an etcd's snapshot as k3s, RKE2, Gardener and scripts pack it.
func TestPackedSnapshots(t *testing.T) {
	t.Parallel()
	source := account{url: harness.StartEtcd(t).Endpoint()}
	play(t, source.client(t), 1, 100)
	file, o := source.snapshot(t), newOperator(t, harness.StartTenured(t, nil))
	snapshot, err := os.ReadFile(file)
	harness.Must(t, err)
	want, text := o.run("tenant", "inspect", "--from", file), []byte("a state file")
	for name, content := range map[string][]byte{
		"plain": snapshot, "zip": zipped(snapshot), "gzip": packed(gzip.NewWriter, snapshot), "zlib": packed(zlib.NewWriter, snapshot),
		"zstd": zstdFrame(snapshot, 0), "tgz": packed(gzip.NewWriter, tarred(text, snapshot, packed(gzip.NewWriter, text))),
		"nested": zipped(text, zstdFrame(tarred(snapshot), 0)),
	} {
		harness.Must(t, os.WriteFile(o.dir+"/"+name, content, 0o600))
		harness.Equal(t, name, o.run("tenant", "inspect", "--from", name), want)
		restore := o.command("tenant", "restore", name, "--from", "-")
		restore.Stdin = bytes.NewReader(content)
		harness.Output(t, restore)
		has(t, o.run("tenant", "inspect", name), want[strings.Index(want, "\n")+1:])
	}

	has(t, o.run("tenant", "inspect", "--from", file, "configmaps"), " 0 objects take 0 B")

	// A database has no hash of its own, so only gzip's tells that it is damaged.
	damaged := packed(gzip.NewWriter, tarred(snapshot[:len(snapshot)-32]))
	damaged[len(damaged)-6] ^= 1
	longName := tarred(nil)[:512]
	longName[156] = tar.TypeGNULongName
	copy(longName[124:], "77777777777")
	copy(longName[148:], "        ")
	sum := 0
	for _, b := range longName {
		sum += int(b)
	}
	copy(longName[148:], fmt.Sprintf("%06o\x00", sum))
	const terabyte = 8 << 20
	for says, content := range map[string][]byte{
		"without end": zstdFrame(snapshot, terabyte), "not a database of etcd": zstdFrame(nil, terabyte), "checksum": damaged,
		"file too large":    zstdFrame(longName, terabyte),
		"several databases": tarred(snapshot, snapshot), "no database": zipped(text), "cannot be unpacked": zipped(snapshot)[:1000],
	} {
		harness.Must(t, os.WriteFile(o.dir+"/bad", content, 0o600))
		o.refusedWith(says, "tenant", "restore", "bad", "--from", "bad")
	}
}
