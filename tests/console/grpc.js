// Just enough of a gRPC client to join a group and register a transactional id under any name.

import { readFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";

const varint = (number) => (number < 128 ? [number] : [(number % 128) + 128, ...varint(number >> 7)]);

/** Encodes strings and numbers by their field numbers. */
function encode(fields) {
  const field = ([tag, value]) =>
    typeof value === "number" ? [tag * 8, ...varint(value)] : [tag * 8 + 2, ...varint(Buffer.byteLength(value)), ...Buffer.from(value)];
  const message = Object.entries(fields).flatMap(field);
  return Buffer.from([0, 0, 0, message.length >> 8, message.length % 256, ...message]);
}

/** Sends a request to every broker, of which only the coordinator accepts it. */
export async function callAll(cluster, method, fields, clientId = "test") {
  const ca = readFileSync(join(cluster.directory, "security/clients/ca.pem"));
  for (const id of cluster.ids) {
    const session = connect(`https://${cluster.address("grpc", id)}`, { ca });
    const call = session.request({
      ":method": "POST",
      ":path": `/cairn.v1.${method}`,
      "content-type": "application/grpc",
      "cairn-client-id": clientId,
      authorization: `Basic ${btoa(`admin:${cluster.password}`)}`,
    });
    await call.end(encode(fields)).toArray();
    session.close();
  }
}
