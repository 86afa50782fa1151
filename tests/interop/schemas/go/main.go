// Adapter for franz-go's registry client, which leaves the formats to other libraries. cross_check.py describes the jobs.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"reflect"

	"github.com/twmb/franz-go/pkg/sr"
)

type job struct {
	Action, URL, Topic, Schema, Message string
	Format                              sr.SchemaType
	Reference                           struct{ Name, Subject, Schema string }
	Records                             []json.RawMessage
	Payloads                            [][]byte
}

var (
	ctx    = context.Background()
	header sr.ConfluentHeader
)

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var next job
		check(input.Decode(&next))
		check(json.NewEncoder(os.Stdout).Encode(run(next)))
	}
}

// check ends the job with an error, which run reports.
func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func run(j job) (response map[string]any) {
	defer func() {
		if cause := recover(); cause != nil {
			response = map[string]any{"error": fmt.Sprint(cause)}
		}
	}()
	action := map[string]func(*sr.Client, job) []any{"write": write, "read": read, "administer": administer}[j.Action]
	return map[string]any{"ok": action(must(sr.NewClient(sr.URLs(j.URL))), j)}
}

func write(client *sr.Client, j job) (payloads []any) {
	target := must(client.CreateSchema(ctx, j.Reference.Subject, sr.Schema{Type: j.Format, Schema: j.Reference.Schema}))
	references := []sr.SchemaReference{{Name: j.Reference.Name, Subject: target.Subject, Version: target.Version}}
	created := must(client.CreateSchema(ctx, j.Topic+"-value", sr.Schema{Type: j.Format, Schema: j.Schema, References: references}))
	for _, record := range j.Records {
		indexes, body := encode(client, created.Schema, j.Message, record)
		payloads = append(payloads, append(must(header.AppendEncode(nil, created.ID, indexes)), body...))
	}
	return payloads
}

func read(client *sr.Client, j job) (records []any) {
	for _, payload := range j.Payloads {
		id, body, err := header.DecodeID(payload)
		check(err)
		records = append(records, decode(client, must(client.SchemaByID(ctx, id)), body))
	}
	return records
}

func expect(what string, actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		check(fmt.Errorf("%s: expected %v, got %v", what, expected, actual))
	}
}

func administer(client *sr.Client, j job) []any {
	subject, first, second := j.Topic, sr.Schema{Schema: `"float"`}, sr.Schema{Schema: `"double"`}
	check(client.SetMode(ctx, sr.ModeImport, subject)[0].Err)
	imported := must(client.CreateSchemaWithIDAndVersion(ctx, subject, first, 5000, 3))
	expect("imported id and version", []int{imported.ID, imported.Version}, []int{5000, 3})
	check(client.ResetMode(ctx, subject)[0].Err)
	expect("lookup", must(client.LookupSchema(ctx, subject, first)), imported)
	expect("text by id", must(client.SchemaTextByID(ctx, imported.ID)), first.Schema)
	expect("latest text", must(client.SchemaTextByVersion(ctx, subject, -1)), first.Schema)
	expect("all schemas", must(client.AllSchemas(sr.WithParams(ctx, sr.SubjectPrefix(subject)))), []sr.SubjectSchema{imported})
	expect("default level", client.Compatibility(sr.WithParams(ctx, sr.DefaultToGlobal), subject)[0].Level, sr.CompatBackward)
	check(client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatFull}, subject)[0].Err)
	result := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, -1, second))
	expect("compatibility and reasons", []any{result.Is, len(result.Messages)}, []any{false, 1})
	expect("removed level", client.ResetCompatibility(ctx, subject)[0].Level, sr.CompatFull)
	expect("next version", must(client.CreateSchema(ctx, subject, second)).Version, 4)
	expect("soft deletion", must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{3, 4})
	expect("permanent deletion", must(client.DeleteSubject(ctx, subject, sr.HardDelete)), []int{3, 4})
	return []any{}
}
