// The driver of the common scenario, which packages/scenario/README.md specifies.

import { once } from "node:events";
import { performance } from "node:perf_hooks";
import { NoRespondersError, connect } from "enroute-pubsub";

const print = (step, members) => console.log(JSON.stringify({ step, ...members }));
const numbers = (count) => Array.from({ length: count }, (_, index) => index + 1);
const client = connect(process.env.SCENARIO_HTTP);

const readings = await client.subscribe("kind = 'reading' AND celsius > 25");
await client.publishBatch([20, 30, 25, 25.5].map((celsius, index) => ({ kind: "reading", n: index + 1, celsius })));
print("filter", { received: [(await readings.next()).data.n, (await readings.next()).data.n] });
await readings.close();

const documents = await client.subscribe("customer.address.city = 'Köln'");
await client.publish({
  kind: "doc",
  customer: { name: "Zoë", address: { city: "Köln" } },
  items: [{ sku: "a", count: 2 }],
  tags: ["rush"],
  note: null,
  paid: true,
  total: 2.5,
});
print("nested", { received: (await documents.next()).data });
await documents.close();

const traced = await client.subscribe("kind = 'traced'");
await client.publish({ kind: "traced" }, { traceparent: "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01" });
print("traceparent", { received: (await traced.next()).traceparent });
await traced.close();

const orders = await client.durable("orders", "kind = 'order'");
const received = new Map();
async function publishAndConsume(published, consumed) {
  for (const n of numbers(published)) await client.publish({ kind: "order", n }, { key: `order-${n}` });
  for (;;) {
    const order = await orders.next();
    received.set(order.id, order.data.n);
    if ((await order.ack()) && order.data.n === consumed) return;
  }
}
await publishAndConsume(5, 2);
print("kill");
await once(process.stdin, "data");
process.stdin.destroy();
await publishAndConsume(10, 10);
print("durable", { received: [...received.values()] });

const jobs = await client.shared("jobs", "kind = 'job'");
await client.publish({ kind: "job", n: 1 }, { durable: true });
const first = await jobs.next();
await first.nack("not now");
const second = await jobs.next();
await second.ack();
print("nack", {
  received: [first.data.n, second.data.n],
  redelivered: [first, second].map((job) => job.redeliveries > 0),
});

async function retry(name, worker) {
  const failed = await client.subscribe(`enroute.failed = '${name}'`);
  for (const n of numbers(2)) await client.publish({ n }, { topic: `${name}/van`, durable: true });
  const delayed = await worker.next();
  const rejectedAt = performance.now();
  await delayed.nack("busy", { delay: 300 });
  const invalid = await worker.next();
  const hasWaited = performance.now() - rejectedAt >= 250;
  await invalid.nack("invalid", { deadLetter: true });
  const last = await worker.next();
  await last.ack();
  print("retry", {
    topic: delayed.topic,
    received: [delayed, invalid, last].map((job) => job.data.n),
    has_waited: hasWaited,
    reason: (await failed.next()).attributes["enroute.reason"],
  });
  await failed.close();
}
await retry("tasks", await client.shared("tasks"));
await retry("alerts", await client.filterSet("alerts").consume());

const other = connect(process.env.SCENARIO_HTTP);
const members = [await client.group("resize", "kind = 'image'"), await other.group("resize", "kind = 'image'")];
await client.publishBatch(numbers(6).map((n) => ({ kind: "image", n })));
const images = [];
await Promise.all(
  members.map(async (member) => {
    for await (const image of member) {
      await image.ack();
      if (images.push(image.data.n) === 6) await Promise.all(members.map((each) => each.close()));
    }
  }),
);
print("group", { received: images.sort() });

const quotes = await client.responder("kind = 'quote'");
const reply = client.request({ kind: "quote", symbol: "ACME" }, { timeout: 60_000 });
const request = await quotes.next();
await request.reply({ symbol: request.data.symbol, price: 42 });
print("request", { reply: (await reply).data });

const error = await client.request({ kind: "unknown" }, { timeout: 60_000 }).catch((thrown) => thrown);
print("error", {
  kind: error instanceof NoRespondersError ? error.kind : String(error),
  has_hint: Boolean(error.hint),
});

await Promise.all([client.close(), other.close()]);
