// A reverse proxy that serves one broker below a path prefix, as docs/operate/console.md describes.

import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { join } from "node:path";
import { pipeline } from "node:stream";

const PREFIX = "/tools/cairn";

/** Starts a proxy for broker 1. `strays` collects the requests that lack the prefix. */
export async function startProxy(cluster) {
  const read = (name) => readFileSync(join(cluster.directory, "security/broker-1", name));
  const tls = cluster.secure ? { ca: read("client-ca.pem"), cert: read("server.pem"), key: read("server.key") } : {};
  const [protocol, strays] = [cluster.secure ? https : http, []];
  const server = protocol.createServer(tls, (request, response) => {
    if (!request.url.startsWith(`${PREFIX}/`)) {
      strays.push(request.url);
      return response.writeHead(404).end();
    }
    const options = { ca: tls.ca, agent: false, method: request.method, headers: { ...request.headers, "x-forwarded-prefix": PREFIX } };
    const forwarded = protocol.request(cluster.url(1) + request.url.slice(PREFIX.length), options, (answer) =>
      pipeline(answer, response.writeHead(answer.statusCode, answer.headers), () => {}),
    );
    response.on("close", () => forwarded.destroy());
    request.pipe(forwarded).on("error", () => response.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const url = `${cluster.secure ? "https" : "http"}://127.0.0.1:${server.address().port}${PREFIX}`;
  return { url, strays, stop: () => server.close().closeAllConnections() };
}
