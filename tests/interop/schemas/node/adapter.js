// Adapter for the two JavaScript clients. The argument selects one, and cross_check.py describes the jobs.
const { readFileSync } = require("node:fs");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");
const kafkajs = require("@kafkajs/confluent-schema-registry");

const references = ({ reference: { name, subject } }) => [{ name, subject, version: 1 }];

function confluentClient(job) {
  const client = new confluent.SchemaRegistryClient({ baseURLs: [job.url] });
  const prefix = { AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "Json" }[job.format];
  const create = (role, settings) => new confluent[prefix + role](client, confluent.SerdeType.VALUE, settings);
  const files = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(job.descriptors, "base64")));
  const message = files.getMessage(job.message);
  return {
    async write(record) {
      if (message) {
        const serializer = create("Serializer", { autoRegisterSchemas: true, registry: protobuf.createMutableRegistry(files) });
        return serializer.serialize(job.topic, protobuf.fromJson(message, record));
      }
      await client.register(job.reference.subject, { schemaType: job.format, schema: job.reference.schema });
      await client.register(`${job.topic}-value`, { schemaType: job.format, schema: job.schema, references: references(job) });
      return create("Serializer", { useLatestVersion: true, validate: true }).serialize(job.topic, record);
    },
    async read(payload) {
      const record = await create("Deserializer", { validate: true }).deserialize(job.topic, payload);
      return message ? protobuf.toJson(message, record) : record;
    },
  };
}

function kafkajsClient(job) {
  const client = new kafkajs.SchemaRegistry({ host: job.url });
  return {
    async write(record) {
      await client.register({ type: job.format, schema: job.reference.schema }, { subject: job.reference.subject });
      const schema = { type: job.format, schema: job.schema, references: references(job) };
      const { id } = await client.register(schema, { subject: `${job.topic}-value` });
      // protobuf.js takes an enum's number, not its name.
      const { message } = await client.getSchema(id);
      return client.encode(id, message ? message.fromObject(record) : record);
    },
    read: (payload) => client.decode(payload),
  };
}

async function run(job) {
  const client = { confluent: confluentClient, kafkajs: kafkajsClient }[process.argv[2]](job);
  const results = [];
  for (const record of job.records ?? []) results.push((await client.write(record)).toString("base64"));
  for (const payload of job.payloads ?? []) results.push(await client.read(Buffer.from(payload, "base64")));
  return results;
}

async function main() {
  for (const line of readFileSync(0, "utf8").trim().split("\n")) {
    try {
      console.log(JSON.stringify({ ok: await run(JSON.parse(line)) }));
    } catch (error) {
      console.log(JSON.stringify({ error: String(error) }));
    }
  }
}

main();
