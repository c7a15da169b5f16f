// @ts-check
// Publishes January's flights and weather durably, and counts them with a durable consumer.
//
//     enroute run --http --data-dir data
//     node flights.mjs nyc-2013-01.jsonl.gz [http://localhost:7480]
//
// The file is in the repository's examples/data. You can kill and restart the broker while this runs.

import { readFileSync } from "node:fs";
import { gunzipSync } from "node:zlib";
import { connect } from "enroute-pubsub";

/** @typedef {{ kind: "flight" | "weather", dep_delay?: number }} Row */

const [file, address = "http://localhost:7480"] = process.argv.slice(2);
if (!file) throw new Error("usage: node flights.mjs nyc-2013-01.jsonl.gz [ADDRESS]");
const lines = gunzipSync(readFileSync(file)).toString().trim().split("\n");
const rows = lines.map((line) => /** @type {Row} */ (JSON.parse(line)));

const client = connect(address, { token: process.env["ENROUTE_TOKEN"] });
const january = client.durableHandle("january");
await january.create("kind IN ('flight', 'weather')");

const { ids } = await client.publishBatch(rows, { durable: true });
console.log(`published ${ids.length}`);

// Delivery is at-least-once, so the ids tell which events have been counted.
const uncounted = new Set(ids);
const counts = { flight: 0, weather: 0, late: 0 };
for await (const message of await client.durable("january")) {
  const row = /** @type {Row} */ (message.data);
  if (uncounted.delete(message.id)) {
    counts[row.kind] += 1;
    if ((row.dep_delay ?? 0) >= 60) counts.late += 1;
  }
  // Acknowledgements that are not awaited are sent in batches.
  const confirmation = message.ack();
  if (message.id === ids.at(-1) && (await confirmation)) break;
}
console.log(`consumed ${counts.flight} flights and ${counts.weather} weather reports`);
console.log(`${counts.late} flights left at least an hour late`);
console.log(`backlog ${(await january.show()).waiting}`);
await client.close();
