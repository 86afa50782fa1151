// Command sealoracle checks the files of `cairn seal` with Go's note and tlog packages. It shares no code with Cairn.
//
//	sealoracle tree KEY TREE_DIRECTORY [OLD_CHECKPOINT...] < RECORDS
//	sealoracle proof KEY FILE
//	sealoracle keys KEY SECRET_KEY_FILE
//
// RECORDS is the output of `cairn --output json consume` for the tree's partition.
package main

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: sealoracle tree|proof|keys KEY PATH...")
	}
	switch arguments := os.Args[2:]; os.Args[1] {
	case "tree":
		checkTree(arguments[0], arguments[1], arguments[2:])
	case "proof":
		checkProof(arguments[0], arguments[1])
	case "keys":
		signer := must(note.NewSigner(strings.TrimSpace(readFile(arguments[1]))))
		signed := must(note.Sign(&note.Note{Text: "text\n"}, signer))
		must(note.Open(signed, note.VerifierList(must(note.NewVerifier(arguments[0])))))
	default:
		log.Fatalf("unknown command %q", os.Args[1])
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func readFile(path string) string { return string(must(os.ReadFile(path))) }

func decode(text string) []byte { return must(base64.StdEncoding.DecodeString(text)) }

func number(text string) int64 { return must(strconv.ParseInt(text, 10, 64)) }

// openCheckpoint verifies a checkpoint, and returns its tree and the offset of its first leaf. tlog.ParseTree accepts only
// the origin of Go's own checksum database.
func openCheckpoint(key, signed string) (tlog.Tree, int64) {
	verifier := must(note.NewVerifier(key))
	lines := strings.Split(must(note.Open([]byte(signed), note.VerifierList(verifier))).Text, "\n")
	if len(lines) != 4 || lines[0] != verifier.Name() {
		log.Fatalf("not a checkpoint of %s: %q", verifier.Name(), lines)
	}
	first := number(lines[0][strings.LastIndex(lines[0], "-")+1:])
	return tlog.Tree{N: number(lines[1]), Hash: must(tlog.ParseHash(lines[2]))}, first
}

// tiles reads a tree's directory. Go's tile paths also contain the height.
type tiles string

func (tiles) Height() int { return 8 }

func (tiles) SaveTiles([]tlog.Tile, [][]byte) {}

func (directory tiles) ReadTiles(wanted []tlog.Tile) ([][]byte, error) {
	var found [][]byte
	for _, tile := range wanted {
		data, err := os.ReadFile(filepath.Join(string(directory), strings.Replace(tile.Path(), "tile/8/", "tile/", 1)))
		if err != nil {
			return nil, err
		}
		found = append(found, data)
	}
	return found, nil
}

type record struct {
	Offset, Timestamp int64
	Key, Value        []byte
	Headers           []struct{ Key, Value []byte }
}

func appendString(entry, text []byte) []byte {
	if text == nil {
		return binary.BigEndian.AppendUint32(entry, 0xffffffff)
	}
	return append(binary.BigEndian.AppendUint32(entry, uint32(len(text))), text...)
}

// entry follows the manual's description of an entry.
func (r record) entry() []byte {
	entry := binary.BigEndian.AppendUint64([]byte{1}, uint64(r.Offset))
	entry = binary.BigEndian.AppendUint64(entry, uint64(r.Timestamp))
	entry = appendString(appendString(entry, r.Key), r.Value)
	entry = binary.BigEndian.AppendUint32(entry, uint32(len(r.Headers)))
	for _, header := range r.Headers {
		entry = appendString(appendString(entry, header.Key), header.Value)
	}
	return entry
}

func readEntries() map[int64][]byte {
	entries := map[int64][]byte{}
	for decoder := json.NewDecoder(os.Stdin); ; {
		var next record
		err := decoder.Decode(&next)
		if errors.Is(err, io.EOF) {
			return entries
		}
		check(err)
		entries[next.Offset] = next.entry()
	}
}

// checkTree compares every leaf with the records, and checks that the tree extends the old checkpoints.
func checkTree(key, directory string, oldCheckpoints []string) {
	tree, first := openCheckpoint(key, readFile(filepath.Join(directory, "checkpoint")))
	hashes, entries := tlog.TileHashReader(tree, tiles(directory)), readEntries()
	indexes := make([]int64, tree.N)
	for index := range tree.N {
		indexes[index] = tlog.StoredHashIndex(0, index)
	}
	for index, leaf := range must(hashes.ReadHashes(indexes)) {
		offset := first + int64(index)
		entry, isRecord := entries[offset]
		if !isRecord {
			entry = binary.BigEndian.AppendUint64([]byte{0}, uint64(offset))
		}
		if leaf != tlog.RecordHash(entry) {
			log.Fatalf("the leaf of offset %d differs", offset)
		}
	}
	for _, path := range oldCheckpoints {
		old, _ := openCheckpoint(key, readFile(path))
		check(tlog.CheckTree(must(tlog.ProveTree(tree.N, old.N, hashes)), tree.N, tree.Hash, old.N, old.Hash))
	}
	fmt.Printf("%d leaves, %d records\n", tree.N, len(entries))
}

func checkProof(key, path string) {
	head, signed, _ := strings.Cut(readFile(path), "\n\n")
	tree, _ := openCheckpoint(key, signed)
	lines := strings.Split(head, "\n")
	extra, hasExtra := strings.CutPrefix(lines[1], "extra ")
	index, hasIndex := strings.CutPrefix(lines[2], "index ")
	if lines[0] != "c2sp.org/tlog-proof@v1" || !hasExtra || !hasIndex {
		log.Fatalf("not a proof: %q", lines[:3])
	}
	var proof tlog.RecordProof
	for _, line := range lines[3:] {
		proof = append(proof, must(tlog.ParseHash(line)))
	}
	check(tlog.CheckRecord(proof, tree.N, tree.Hash, number(index), tlog.RecordHash(decode(extra))))
}
