import assert from "node:assert/strict";
import { test } from "node:test";
import { Broker, LONG, deferred, losingOneResponse, numbers, take } from "./support.mjs";

const events = (count) => numbers(count).map((n) => ({ n }));

/** Asks for a subscription's state until the condition holds. */
async function until(handle, condition) {
  while (!condition(await handle.show()));
}

test("a durable consumer resumes after its last acknowledgement", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const orders = await client.durable("orders", "n > :least", { params: { least: 0 } });
  await client.publishBatch(events(5), { durable: true });
  const [first, second] = [await orders.next(), await orders.next()];
  assert.equal(await first.ack(), true);
  await broker.kill();
  const confirmation = second.ack();
  await broker.restart();
  assert.equal(await confirmation, false);

  const again = await orders.next();
  assert.equal(again.id, second.id);
  void again.ack();
  void (await orders.next()).ack();
  await orders.close();
  assert.deepEqual(await take(await client.durable("orders"), 2), [4, 5]);
});

test("a lost response and an aborted wait lose no event", async (t) => {
  const fetch = losingOneResponse((_, { body }) => body?.includes('"wait"'));
  const client = (await Broker.start(t)).connect({ fetch });
  const jobs = await client.shared("jobs", "n > 0");
  const wait = new AbortController();
  const waiting = jobs.next({ signal: wait.signal });
  wait.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await client.publishBatch(events(3), { durable: true });
  assert.deepEqual([await take(jobs, 3), fetch.lost], [[1, 2, 3], 1]);
});

test("a consumer that is replaced or deleted does not come back", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const first = await client.durable("orders", "n > 0");
  const second = await client.durable("orders", "n > 0");
  await assert.rejects(first.next(), { name: "ConflictError", kind: "taken_over" });
  await broker.restart();
  await client.durableHandle("orders").delete();
  await assert.rejects(second.next(), { name: "NotFoundError" });
  assert.deepEqual(await client.listDurable(), []);
});

test("a consumer sends heartbeats while the application is busy", async (t) => {
  const [heartbeat, onHeartbeat] = deferred();
  const spy = (url, options) => (options.body?.includes('"max":0') && onHeartbeat(), fetch(url, options));
  const client = (await Broker.start(t)).connect({ fetch: spy });
  await client.shared("jobs", "n > 0", { ackWait: 1_000 });
  await heartbeat;
});

test("rejected events become dead letters, which an administrator redelivers", async (t) => {
  const client = (await Broker.start(t)).connect();
  const handle = client.durableHandle("jobs/ü ?");
  await client.publishBatch(events(2), { durable: true });
  const created = await handle.create("n > 0", { from: "start", maxAttempts: 2, backoff: 1 });
  assert.deepEqual([created.maxAttempts, created.backoffMs], [2, 1]);
  await until(handle, (info) => info.waiting === 2);
  assert.deepEqual(
    (await handle.peek({ count: 1 })).map((event) => event.data),
    [{ n: 1 }],
  );

  const letters = await client.subscribe("enroute.failed = :name", { params: { name: handle.name } });
  const attempts = [];
  for await (const job of await client.shared(handle.name)) {
    attempts.push([job.data.n, job.redeliveries]);
    await (job.data.n === 1 ? job.nack("no such customer") : job.ack());
    if (attempts.length === 3) break;
  }
  assert.deepEqual(attempts.sort(), [
    [1, 0],
    [1, 1],
    [2, 0],
  ]);
  assert.equal((await letters.next()).data.enroute.reason, "no such customer");
  assert.equal(await handle.redeliver(), 1);
  assert.equal(await handle.purge(), 1);

  await handle.seek(new Date(Date.now() - 3_600_000));
  await until(handle, (info) => info.waiting >= 2);
  await assert.rejects(handle.update({ filter: "n > 1" }), { kind: "filter_change" });
  assert.equal((await handle.update({ filter: "n > 1", force: true })).filter, "n > 1");
  assert.deepEqual(
    (await client.listDurable()).map((info) => info.name),
    [handle.name],
  );
  assert.throws(() => client.durableHandle(".."), { kind: "name" });
});

test("released events keep their attempts when their consumer closes", async (t) => {
  const client = (await Broker.start(t)).connect();
  const handle = client.durableHandle("jobs");
  await handle.create("n > 0", { maxAttempts: 1 });
  await client.publishBatch(events(3));
  const worker = await client.shared("jobs");
  const batch = [await worker.next(), await worker.next(), await worker.next()];
  for (const job of batch.slice(1)) job.release();
  assert.equal(await batch[1].ack(), false);
  await worker.close();
  await until(handle, (info) => info.deadLetters > 0);
  assert.equal((await handle.show()).deadLetters, 1);
  assert.deepEqual((await take(await client.shared("jobs"), 2)).sort(), [2, 3]);
});

test("a member that leaves a group returns the events that it has not started", async (t) => {
  const client = (await Broker.start(t)).connect();
  const first = await client.group("resize", "n > 0");
  await client.publishBatch(events(5));
  const second = await client.group("resize", "n > 0");
  const image = await first.next();
  await assert.rejects(image.reply({}), { kind: "not_a_request" });
  await image.ack();
  await first.close();
  assert.deepEqual([image.data.n, ...(await take(second, 4))].sort(), numbers(5));
});

test("responders and groups answer requests, also after a restart", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const gaps = [];
  const options = { onGap: (gap) => gaps.push(gap.kind) };
  const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
  const serve = async (requests, factor) => {
    for await (const request of requests) await request.reply({ n: request.data.n * factor }, { traceparent });
  };
  void serve(await client.responder("n > 0", options), 2n);
  void serve(await client.group("triple", "n > 0", options), 3n);
  await broker.restart();

  const n = 2n ** 60n;
  let replies = [];
  while (replies.length < 2) {
    const retry = (error) => (["no_responders", "connection"].includes(error.kind) ? { replies } : assert.fail(error));
    ({ replies } = await client.requestAll({ n }, { timeout: LONG }).catch(retry));
  }
  assert.deepEqual(replies.map((reply) => reply.data.n).sort(), [2n * n, 3n * n]);
  assert.deepEqual([replies[0].traceparent, gaps], [traceparent, ["disconnected", "disconnected"]]);

  await client.responder("silent = TRUE");
  await assert.rejects(client.request({ silent: true }, { timeout: 1 }), { name: "TimeoutError", kind: "timeout" });
});

test("a job that makes its worker throw becomes a dead letter, and prefetched jobs do not", async (t) => {
  const client = (await Broker.start(t)).connect();
  const handle = client.durableHandle("jobs");
  await handle.create("n > 0", { maxAttempts: 1 });
  await client.publishBatch(events(3), { durable: true });
  await assert.rejects(async () => {
    for await (const job of await client.shared("jobs")) throw new RangeError(job.id);
  }, RangeError);
  assert.deepEqual(await take(await client.shared("jobs"), 2), [2, 3]);
  assert.equal((await handle.show()).deadLetters, 1);
});

test("a worker that exceeds jobTimeout loses its jobs, and can return", async (t) => {
  const client = (await Broker.start(t)).connect();
  await client.durableHandle("jobs").create("n > 0", { maxAttempts: 1 });
  const letters = await client.subscribe("enroute.failed = 'jobs'");
  const slow = await client.shared("jobs", undefined, { jobTimeout: 1 });
  await client.publishBatch(events(2), { durable: true });
  const overdue = await slow.next();
  for await (const job of await client.shared("jobs")) {
    assert.deepEqual([job.data.n, await job.ack(), await overdue.ack()], [2, true, false]);
    break;
  }
  assert.match((await letters.next()).data.enroute.reason, /timeout/);
  await client.publish({ n: 3 }, { durable: true });
  assert.deepEqual(await take(slow, 1), [3]);
});
