import assert from "node:assert/strict";
import { test } from "node:test";
import { Broker, deferred, numbers, take } from "./support.mjs";

/** The options under which Node behaves like a browser. */
const MERGED = { maxWaitingConnections: 4 };

test("parameters are values, and warnings are reported", async (t) => {
  const client = (await Broker.start(t)).connect();
  const params = { owner: "x' OR TRUE OR owner = '", least: 2n ** 60n };
  const own = await client.subscribe("owner = :owner AND serial > :least", { params });
  const { owner, least } = params;
  await client.publishBatch([
    { n: 1, owner: "x", serial: least + 1n },
    { n: 2, owner, serial: least },
    { n: 3, owner, serial: least + 1n },
  ]);
  assert.deepEqual([await take(own, 1), own.warnings], [[3], []]);
  assert.equal((await client.subscribe("dest = SFO")).warnings.length, 1);
});

test("an aborted wait loses nothing, and a subscription's signal ends it", async (t) => {
  const client = (await Broker.start(t)).connect();
  const [wait, lifetime] = [new AbortController(), new AbortController()];
  const all = await client.subscribe("TRUE", { signal: lifetime.signal });
  const waiting = all.next({ signal: wait.signal });
  wait.abort(new RangeError());
  await assert.rejects(waiting, RangeError);
  await client.publish({ n: 1 });
  assert.deepEqual(await take(all, 1), [1]);
  const last = all.next();
  lifetime.abort();
  await assert.rejects(last, { name: "AbortError" });

  const next = (await client.subscribe("TRUE")).next();
  await client.close();
  assert.equal(await next, null);
});

test("a replay continues from its token", async (t) => {
  const client = (await Broker.start(t)).connect();
  const start = new Date(Date.now() - 3_600_000);
  await client.publishBatch(
    numbers(5).map((n) => ({ n })),
    { durable: true },
  );
  const first = await client.subscribe("n > 0", { since: start });
  assert.deepEqual(await take(first, 2), [1, 2]);
  await first.close();
  assert.deepEqual(await take(await client.subscribe("n > 0", { since: first.resumeToken }), 3), [3, 4, 5]);
  await assert.rejects(client.subscribe("TRUE", { since: "yesterday" }), { name: "InvalidInputError" });
});

test("the start of a replay does not move while the call is delayed", async (t) => {
  const broker = await Broker.start(t);
  const publisher = broker.connect();
  const since = new Date();
  await publisher.publish({ n: 1 }, { durable: true });
  const starts = [];
  const spy = (url, options) => (starts.push(...url.searchParams.getAll("since")), fetch(url, options));
  const replay = await broker.connect({ fetch: spy }).subscribe("n > 0", { since });
  assert.deepEqual([await take(replay, 1), starts], [[1], [`resume1.${since.getTime()}.0`]]);
  assert.deepEqual(await take(await publisher.subscribe("n > 0", { since: new Date(-1) }), 1), [1]);
});

test("a callback, a subject and an unknown option of next are refused", async (t) => {
  const client = (await Broker.start(t)).connect();
  const refusal = { kind: "option", hint: /no subject and no callback/ };
  await assert.rejects(client.subscribe("TRUE", assert.fail), refusal);
  await assert.rejects(client.publish("orders", "text"), refusal);
  for (const receiver of [await client.subscribe("TRUE"), await client.shared("jobs", "TRUE")]) {
    await assert.rejects(receiver.next({ timeout: 1 }), { kind: "option" });
  }
});

for (const [mode, options, signal] of [
  ["own", {}, "SIGKILL"],
  ["merged", MERGED, "SIGTERM"],
]) {
  test(`${mode} streams get the durable events that they missed after ${signal}`, async (t) => {
    const broker = await Broker.start(t);
    let isReachable = Promise.resolve();
    const client = broker.connect({ ...options, fetch: (...call) => isReachable.then(() => fetch(...call)) });
    const gaps = [];
    const all = await client.subscribe("n > 0", { onGap: (gap) => gaps.push(gap.kind) });
    const late = await client.subscribe("n > 2", { onGap: () => undefined });
    const strict = await client.subscribe("FALSE", { onGap: (gap) => assert.equal(gap.kind, "replaced", "a gap") });
    await client.publish({ n: 1 }, { durable: true });
    assert.deepEqual(await take(all, 1), [1]);

    const [held, release] = deferred();
    isReachable = held;
    await broker.kill(signal);
    await broker.restart();
    await broker.connect().publishBatch([{ n: 2 }, { n: 3 }], { durable: true });
    release();
    assert.deepEqual([await take(all, 2), await take(late, 1)], [[2, 3], [3]]);
    assert.ok(gaps.includes("disconnected"));
    await assert.rejects(strict.next(), { message: /^a gap/ });
  });
}

test("subscriptions join and leave a busy stream without a loss, a repetition or a change of order", async (t) => {
  const broker = await Broker.start(t);
  const [client, publisher] = [broker.connect({ maxWaitingConnections: 1 }), broker.connect()];
  const onGap = (gap) => assert.equal(gap.kind, "replaced");
  const all = await client.subscribe("n > 0", { onGap });
  let [count, isDone] = [0, false];
  const publishing = (async () => {
    while (!isDone) await publisher.publishBatch(numbers(3).map(() => ({ n: (count += 1) })));
  })();
  const receivedByAll = [];
  const reading = (async () => {
    for await (const { data } of all) {
      if (data.isLast) break;
      receivedByAll.push(data.n);
    }
  })();
  for (let round = 0; round < 5; round += 1) {
    const other = await client.subscribe("n > :least", { params: { least: round }, onGap });
    const received = await take(other, 30);
    assert.deepEqual(
      received,
      numbers(30).map((n) => received[0] + n - 1),
    );
    await other.close();
  }
  isDone = true;
  await publishing;
  await assert.rejects(client.shared("jobs", "TRUE"), { kind: "too_many_connections" });
  await publisher.publish({ n: 1, isLast: true });
  await reading;
  assert.deepEqual(receivedByAll, numbers(count));
  await client.shared("jobs", "TRUE");
});

test("a refused or idle subscription does not disturb the others on its stream", async (t) => {
  const rule = '[[access.rule]]\nname = "web"\nwho = ["gateway"]\npublish = "TRUE"\nsubscribe = "n > 0"';
  const client = (await Broker.start(t, rule)).connect(MERGED);
  let dropped = 0;
  const first = await client.subscribe("n > 0");
  const [idle, refused, busy] = await Promise.allSettled([
    client.subscribe("n > 0", { onGap: (gap) => (dropped += gap.count ?? 0) }),
    client.subscribe("TRUE"),
    client.subscribe("n > 0"),
  ]);
  assert.equal(refused.reason.name, "PermissionError");
  for (let offset = 0; offset < 11_000; offset += 1_000) {
    const expected = numbers(1_000).map((n) => offset + n);
    await client.publishBatch(expected.map((n) => ({ n })));
    assert.deepEqual([await take(first, 1_000), await take(busy.value, 1_000)], [expected, expected]);
  }
  assert.deepEqual([await take(idle.value, 10_000), dropped], [numbers(10_000), 1_000]);
});

test("a handover waits for an old stream that lags behind the new one", async (t) => {
  const broker = await Broker.start(t);
  const [stalled, release] = deferred();
  let [streams, isStalled] = [0, false];
  async function stallingFetch(url, options) {
    const response = await fetch(url, options);
    if (!url.pathname.endsWith("/events") || (streams += 1) > 1) return response;
    const transform = async (chunk, output) => output.enqueue(isStalled ? await stalled.then(() => chunk) : chunk);
    return new Response(response.body.pipeThrough(new TransformStream({ transform })));
  }
  const [client, publisher] = [broker.connect({ ...MERGED, fetch: stallingFetch }), broker.connect()];
  const all = await client.subscribe("n > 0");
  isStalled = true;
  await publisher.publish({ n: 1 });
  const added = await client.subscribe("n > 0");
  release();
  await publisher.publish({ n: 2 });
  assert.deepEqual([await take(all, 2), await take(added, 1)], [[1, 2], [2]]);
});

for (const lagging of [false, true]) {
  test(`closing a stalled stream that ${lagging ? "lags" : "seems quiet"} is reported as a gap`, async (t) => {
    const broker = await Broker.start(t);
    const publisher = broker.connect();
    let [streams, isStalled] = [0, false];
    async function stallingFetch(url, options) {
      const response = await fetch(url, options);
      if (!url.pathname.endsWith("/events")) return response;
      if ((streams += 1) === 1) {
        const transform = (chunk, output) => void (isStalled || output.enqueue(chunk));
        return new Response(response.body.pipeThrough(new TransformStream({ transform })));
      }
      if (!lagging) return response;
      // The new stream starts with an event that the old one never delivers.
      await publisher.publish({ n: 2 });
      const [probe, body] = response.body.tee();
      const reader = probe.getReader();
      for (let text = ""; !text.includes('"n":2'); ) text += Buffer.from((await reader.read()).value);
      void reader.cancel();
      return new Response(body);
    }
    const client = broker.connect({ ...MERGED, fetch: stallingFetch });
    const [gap, onGap] = deferred();
    const all = await client.subscribe("n > 0", { onGap });
    isStalled = true;
    await client.subscribe("n > 0");
    assert.deepEqual(await gap, { kind: "replaced", lagging });
    if (!lagging) await publisher.publish({ n: 2 });
    assert.deepEqual(await take(all, 1), [2]);
  });
}
