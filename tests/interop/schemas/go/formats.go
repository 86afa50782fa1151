// Converts records with the schema texts that the registry returns.

package main

import (
	"encoding/json"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	Quantity int    `avro:"quantity"`
	Note     string `avro:"note"`
	Total    struct {
		Cents    int    `avro:"cents"`
		Currency string `avro:"currency"`
	} `avro:"total"`
	State   string             `avro:"state"`
	Tags    []string           `avro:"tags"`
	Weights map[string]float64 `avro:"weights"`
}

func referencedTexts(client *sr.Client, schema sr.Schema) map[string]string {
	texts := map[string]string{}
	for _, reference := range schema.References {
		texts[reference.Name] = must(client.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
	}
	return texts
}

func parseAvro(client *sr.Client, schema sr.Schema) avro.Schema {
	var names avro.SchemaCache
	for _, text := range referencedTexts(client, schema) {
		must(avro.ParseWithCache(text, "", &names))
	}
	return must(avro.ParseWithCache(schema.Schema, "", &names))
}

func parseProtobuf(client *sr.Client, schema sr.Schema) linker.File {
	texts := referencedTexts(client, schema)
	texts["main.proto"] = schema.Schema
	sources := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(sources)}
	return must(compiler.Compile(ctx, "main.proto"))[0]
}

func encode(client *sr.Client, schema sr.Schema, name string, record []byte) (indexes []int, body []byte) {
	switch schema.Type {
	case sr.TypeAvro:
		var value order
		check(json.Unmarshal(record, &value))
		return nil, must(avro.Marshal(parseAvro(client, schema), value))
	case sr.TypeProtobuf:
		descriptor := parseProtobuf(client, schema).FindDescriptorByName(protoreflect.FullName(name))
		message := dynamicpb.NewMessage(descriptor.(protoreflect.MessageDescriptor))
		check(protojson.Unmarshal(record, message))
		for ; descriptor.Parent() != nil; descriptor = descriptor.Parent() {
			indexes = append([]int{descriptor.Index()}, indexes...)
		}
		return indexes, must(proto.Marshal(message))
	default:
		return nil, record
	}
}

func decode(client *sr.Client, schema sr.Schema, body []byte) any {
	switch schema.Type {
	case sr.TypeAvro:
		var value any
		check(avro.Unmarshal(parseAvro(client, schema), body, &value))
		return value
	case sr.TypeProtobuf:
		indexes, data, err := header.DecodeIndex(body, 8)
		check(err)
		descriptor := parseProtobuf(client, schema).Messages().Get(indexes[0])
		for _, index := range indexes[1:] {
			descriptor = descriptor.Messages().Get(index)
		}
		message := dynamicpb.NewMessage(descriptor)
		check(proto.Unmarshal(data, message))
		return json.RawMessage(must(protojson.Marshal(message)))
	default:
		return json.RawMessage(body)
	}
}
