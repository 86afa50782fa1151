//go:build wasip1

// This function module uses no SDK. It removes the JSON field that FIELD names, and keeps the key and the headers.
// A value with "sleep" waits for that many milliseconds, and one with "allocate" keeps that many MiB.
package main

import (
	"encoding/binary"
	"encoding/json"
	"log"
	"os"
	"time"
	"unsafe"
)

//go:wasmimport redpanda_transform check_abi_version_2
func checkABI()

//go:wasmimport redpanda_transform read_batch_header
func readBatchHeader(baseOffset, count, leaderEpoch, attributes, lastOffsetDelta, baseTimestamp, maxTimestamp, producerID, producerEpoch, baseSequence unsafe.Pointer) int32

//go:wasmimport redpanda_transform read_next_record
func readNextRecord(attributes, timestamp, offset, buffer unsafe.Pointer, length int32) int32

//go:wasmimport redpanda_transform write_record
func writeRecord(payload unsafe.Pointer, length int32) int32

var kept [][]byte

// field splits a nullable field with a varint length from the start of a payload.
func field(payload []byte) (content, rest []byte) {
	length, read := binary.Varint(payload)
	if length < 0 {
		return nil, payload[read:]
	}
	return payload[read : read+int(length)], payload[read+int(length):]
}

func redact(value []byte) []byte {
	var object map[string]any
	if err := json.Unmarshal(value, &object); err != nil {
		log.Fatal(err)
	}
	if milliseconds, ok := object["sleep"].(float64); ok {
		time.Sleep(time.Duration(milliseconds) * time.Millisecond)
	}
	if mebibytes, ok := object["allocate"].(float64); ok {
		kept = append(kept, make([]byte, int(mebibytes)<<20))
	}
	delete(object, os.Getenv("FIELD"))
	result, err := json.Marshal(object)
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func transform(payload []byte) {
	_, afterKey := field(payload)
	value, headers := field(afterKey)
	if value == nil {
		// A tombstone passes unchanged.
		writeRecord(unsafe.Pointer(&payload[0]), int32(len(payload)))
		return
	}
	value = redact(value)
	output := append([]byte(nil), payload[:len(payload)-len(afterKey)]...)
	output = append(append(binary.AppendVarint(output, int64(len(value))), value...), headers...)
	writeRecord(unsafe.Pointer(&output[0]), int32(len(output)))
}

func main() {
	checkABI()
	var count int32
	var ignored int64
	unused := unsafe.Pointer(&ignored)
	for {
		buffer := make([]byte, readBatchHeader(unused, unsafe.Pointer(&count), unused, unused, unused, unused, unused, unused, unused, unused))
		for range count {
			transform(buffer[:readNextRecord(unused, unused, unused, unsafe.Pointer(&buffer[0]), int32(len(buffer)))])
		}
	}
}
