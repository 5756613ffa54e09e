package disk

// This file knows the layout of a data directory, and of RocksDB's files.

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Patterns of files in a data directory.
const (
	tables       = "state/*.sst"
	blobFiles    = "state/*.blob"
	engineLogs   = "state/LOG*"
	removedFiles = "state/removed/*"
	logFiles     = "log/*"
)

// filesOf looks in the current database, which a raft snapshot moves into a directory of its own.
func filesOf(dataDir, pattern string) []string {
	if active, err := os.ReadFile(filepath.Join(dataDir, "state", "ACTIVE")); err == nil && pattern != removedFiles {
		pattern = strings.Replace(pattern, "state", "state/"+strings.TrimSpace(string(active)), 1)
	}
	paths, _ := filepath.Glob(filepath.Join(dataDir, pattern))
	return paths
}

func bytesOf(dataDir, pattern string) (sum int64) {
	for _, path := range filesOf(dataDir, pattern) {
		if info, err := os.Stat(path); err == nil {
			sum += info.Size()
		}
	}
	return sum
}

// hasRemovedFiles tells whether a removed file waits for its end. Live files have a second name in
// the same place.
func hasRemovedFiles(dataDir string) bool {
	return slices.ContainsFunc(filesOf(dataDir, removedFiles), func(path string) bool {
		var found unix.Stat_t
		return unix.Stat(path, &found) == nil && found.Nlink == 1
	})
}

// hasUnfinishedBlobFile tells whether the newest blob file has values, but no footer yet.
func hasUnfinishedBlobFile(dataDir string) bool {
	const footerBytes, footerMagic = 32, 0x248f37
	paths := filesOf(dataDir, blobFiles)
	if len(paths) == 0 {
		return false
	}
	file, err := os.Open(slices.Max(paths))
	if err != nil {
		return false
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil || info.Size() < mib {
		return false
	}
	var magic [4]byte
	_, err = file.ReadAt(magic[:], info.Size()-footerBytes)
	return err == nil && binary.LittleEndian.Uint32(magic[:]) != footerMagic
}

// levelSummary matches the numbers of tables in each level, after a flush or an engine compaction.
var levelSummary = regexp.MustCompile(`\[kv\] .*files\[([\d ]+)\]`)

// mostLevels returns how many levels of the family kv have had tables at once. RocksDB keeps the
// logs of its last two starts.
func mostLevels(dataDir string) (most int) {
	for _, path := range filesOf(dataDir, engineLogs) {
		text, _ := os.ReadFile(path)
		for _, summary := range levelSummary.FindAllStringSubmatch(string(text), -1) {
			used := slices.DeleteFunc(strings.Fields(summary[1]), func(count string) bool { return count == "0" })
			most = max(most, len(used))
		}
	}
	return most
}
