// Generates an image over gRPC, and survives the loss of a node: node generate.mjs PROMPT FILE

import { randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { isIP } from "node:net";
import { setTimeout } from "node:timers/promises";
import { checkServerIdentity } from "node:tls";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

/** @import { ProtoGrpcType } from "./generated/client" */
/** @import { AtelierClient } from "./generated/atelier/client/v1/Atelier" */
/** @import { Job__Output } from "./generated/atelier/client/v1/Job" */
/** @import { SubmitReply__Output } from "./generated/atelier/client/v1/SubmitReply" */

const RETRYABLE = [grpc.status.UNAVAILABLE, grpc.status.DEADLINE_EXCEEDED];
const FAILURES_MAX = 60;
const { ATELIER_ENDPOINTS = "127.0.0.1:7861", ATELIER_CA, ATELIER_API_KEY } = process.env;
const [prompt = "", file = ""] = process.argv.slice(2);

// A seed or a log index may not fit into a number.
const options = { includeDirs: ["proto"], longs: String, enums: String, defaults: true };
/** @type {unknown} */
const loaded = grpc.loadPackageDefinition(loadSync("client/v1/client.proto", options));
const { Atelier } = /** @type {ProtoGrpcType} */ (loaded).atelier.client.v1;

/** @param {string} address */
function connect(address) {
  if (!ATELIER_CA) return new Atelier(address, grpc.credentials.createInsecure());
  const host = new URL(`https://${address}`).hostname.replace(/^\[|]$/g, "");
  const credentials = grpc.credentials.createSsl(readFileSync(ATELIER_CA), null, null, {
    checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
  });
  // grpc-js sends the host as the TLS server name, and Node.js refuses an IP address there.
  const name = isIP(host) ? { "grpc.ssl_target_name_override": "atelier.invalid" } : {};
  return new Atelier(address, credentials, name);
}

const addresses = ATELIER_ENDPOINTS.split(",").map((url) => url.replace(/^\w+:\/\//, ""));
const nodes = addresses.map(connect);
const metadata = new grpc.Metadata();
if (ATELIER_API_KEY) metadata.set("authorization", `Bearer ${ATELIER_API_KEY}`);

let [current, failures] = [0, 0];

/**
 * @template T
 * @param {(node: AtelierClient, options: grpc.CallOptions) => Promise<T>} call
 * @returns {Promise<T>}
 */
async function retry(call) {
  for (;;) {
    try {
      // The deadline also ends a watch on a node that has frozen.
      return await call(nodes[current], { deadline: Date.now() + 30_000 });
    } catch (error) {
      const { code } = /** @type {grpc.ServiceError} */ (error);
      if (!RETRYABLE.includes(code) || ++failures > FAILURES_MAX) throw error;
      current = (current + 1) % nodes.length;
      await setTimeout(500);
    }
  }
}

// With the same key, a retry gets the same job. Without randomSeed, the seed is 0.
const request = { idempotencyKey: randomUUID(), randomSeed: true, textToImage: { prompt } };
/** @type {SubmitReply__Output} */
const accepted = await retry(
  (node, options) =>
    new Promise((resolve, reject) =>
      node.submit(request, metadata, options, (error, reply) =>
        reply ? resolve(reply) : reject(error),
      ),
    ),
);

// With afterIndex, a watch that moves to another node never goes back in time.
const watch = { jobId: accepted.jobId, afterIndex: accepted.logIndex };
/** @type {Job__Output} */
const job = await retry(async (node, options) => {
  let last;
  for await (const event of node.watch(watch, metadata, options)) {
    [last, watch.afterIndex, failures] = [event.job, event.logIndex, 0];
    console.log(last.phase, event.progress?.stage ?? "", event.progress?.step ?? 0);
  }
  return last;
});
if (job.phase !== "PHASE_SUCCEEDED") throw new Error(`job ${job.jobId} has no image: ${job.error}`);

const { digest } = job.artifacts[0];
const chunks = await retry((node, options) =>
  node.getArtifact({ digest }, metadata, options).toArray(),
);
writeFileSync(file, Buffer.concat(chunks.map((chunk) => chunk.data)));
