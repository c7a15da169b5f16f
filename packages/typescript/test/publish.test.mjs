import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import * as enroute from "enroute-pubsub";
import { Broker, LONG, deferred, losingOneResponse, numbers, take } from "./support.mjs";

const TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

test("values arrive unchanged, or are refused", async (t) => {
  const client = (await Broker.start(t)).connect();
  const all = await client.subscribe("TRUE");
  const events = [
    { id: 2n ** 63n - 1n, list: [-(2n ** 70n), 9007199254740991], text: '"9007199254740993\\', float: 0.1 + 0.2 },
    { nested: { empty: {}, none: null, list: [{ a: [] }] }, text: "Zoë \u{1f680}\n\u2028", large: 1.5e300 },
    { least: 2n ** 53n },
    { negative: -(2n ** 53n), digits: "9007199254740993", text: "Zoë \u{1f680}", float: 1e21 },
    JSON.parse('{"__proto__":{"admin":true}}'),
    { quotes: '"'.repeat(300_000), id: 9007199254740993n },
  ];
  await client.publishBatch(events);
  for (const event of events) assert.deepEqual((await all.next()).data, event);

  const circular = {};
  circular.self = circular;
  const invalid = [NaN, Infinity, new Map(), new Set(), new Date(NaN), Buffer.from("a"), () => 1, circular];
  for (const event of [...invalid.map((value) => ({ value })), [{}], null, "text", undefined]) {
    await assert.rejects(client.publish(event), { name: "InvalidInputError", kind: "unrepresentable" });
  }
  await assert.rejects(client.publish({ text: "x".repeat(2 << 20) }), { name: "InvalidInputError", status: 413 });
  for (const options of [
    { durabel: true },
    { durable: true, reliable: true },
    { durable: false, key: "a" },
    { key: "" },
  ]) {
    await assert.rejects(client.publish({}, options), { kind: "option" });
  }
});

test("dates, trace contexts and topics", async (t) => {
  const client = (await Broker.start(t)).connect();
  const recent = await client.subscribe("order.at > TIMESTAMP '2020-01-01T00:00:00Z'");
  await client.publish({ order: { at: new Date(0) } });
  await client.publish(
    { order: { at: new Date(2e12) } },
    { reliable: true, traceparent: TRACEPARENT, tracestate: "a=b" },
  );
  const { data, traceparent, tracestate } = await recent.next();
  assert.deepEqual([Date.parse(data.order.at), traceparent, tracestate], [2e12, TRACEPARENT, "a=b"]);

  const topics = await client.subscribe("topic = 'site 7/a?b'");
  await client.publishTopic("site 7/a?b", Uint8Array.of(0xff, 0), { qos: 1, retain: true });
  await client.publishTopic("site 7/a?b", "21.5");
  assert.deepEqual((await topics.next()).payload, Uint8Array.of(0xff, 0));
  assert.equal((await topics.next()).data.value, 21.5);
});

test("a date does not change the other events of its batch", async (t) => {
  let calls = 0;
  const spy = (url, options) => ((calls += options.method === "POST" ? 1 : 0), fetch(url, options));
  const client = (await Broker.start(t)).connect({ fetch: spy });
  const all = await client.subscribe("TRUE");
  const dated = await client.subscribe("order.at > TIMESTAMP '2020-01-01T00:00:00Z'");
  const date = new Date(2e12);
  const values = ["soon", date, null, undefined, date, date.toISOString(), 7, date];
  const { warnings } = await client.publishBatch(values.map((at, n) => ({ n, order: { at } })));
  assert.deepEqual([await take(dated, 3), warnings], [[1, 4, 7], []]);
  for (const value of values) {
    const { at } = (await all.next()).data.order;
    assert.deepEqual(value === date ? new Date(at) : at, value);
  }
  assert.equal(calls, 4, "null and a missing value share a call with dates");
});

test("a key makes a repetition harmless, even across a crash", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const events = numbers(1_500).map((n) => ({ n }));
  await client.durableHandle("all").create("n >= 0");
  const first = await client.publish({ n: 0 }, { key: " clé " });
  const batch = await client.publishBatch(events, { key: "import" });
  await broker.restart();
  assert.deepEqual(await client.publish({ n: 0 }, { key: " clé " }), { ...first, duplicate: true });
  assert.deepEqual((await client.publishBatch(events, { key: "import" })).ids, batch.ids);
  await assert.rejects(client.publish({ n: 1 }, { key: " clé " }), { name: "ConflictError", kind: "key_reused" });
  assert.deepEqual([first.duplicate, new Set(batch.ids).size], [false, 1_500]);
  assert.equal((await client.durableHandle("all").show()).waiting, 1_501);

  await assert.rejects(client.publishBatch([...events, { n: NaN }]), { published: 1_000 });
});

test("only durable publications are repeated after a lost response", async (t) => {
  const broker = await Broker.start(t);
  const all = await broker.connect().subscribe("TRUE");
  const [durable, plain] = [losingOneResponse(() => true), losingOneResponse(() => true)];
  assert.equal((await broker.connect({ fetch: durable }).publish({ n: 1 }, { durable: true })).duplicate, true);
  await assert.rejects(broker.connect({ fetch: plain }).publish({ n: 2 }), { hint: /may have executed/ });
  await broker.connect().publish({ n: 3 });
  assert.deepEqual(await take(all, 3), [1, 2, 3]);
});

test("a publication waits for a restart, but not for a wrong address", async (t) => {
  const broker = await Broker.start(t);
  const [retried, onRetry] = deferred();
  const [client, impatient] = [broker.connect({ onRetry }), broker.connect({ retryTimeout: 0 })];
  await Promise.all([client.status(), impatient.status()]);
  await broker.kill();
  const published = client.publish({ n: 1 }, { durable: true });
  await retried;

  const error = await broker
    .connect({ onRetry: assert.fail })
    .status()
    .catch((thrown) => thrown);
  assert.ok(error instanceof enroute.ConnectionError && error.cause instanceof Error);
  assert.match(`${error.message} ${error.hint}`, /ECONNREFUSED.*--http/);
  await assert.rejects(impatient.status(), enroute.ConnectionError);
  await assert.rejects(client.status({ signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });

  await broker.restart();
  assert.equal((await published).duplicate, false);
  await client.close();
  await assert.rejects(client.publish({}), enroute.ClosedError);
  await assert.rejects(client.durable("a", "TRUE"), enroute.ClosedError);
});

test("errors have a class, a cause and a hint", async (t) => {
  const hash = createHash("sha256").update("secret").digest("hex");
  const rights = 'publish = "n < 10"\nsubscribe = "*"';
  const broker = await Broker.start(t, `[[gateway.users]]\nname = "ann"\ntoken = "sha256:${hash}"\n${rights}`);
  const ann = broker.connect({ token: "secret\r\n" });
  const filter = "city = 'Köln' AND n > > 1";
  const failures = [
    [enroute.PermissionError, () => broker.connect().publish({ n: 1 })],
    [enroute.PermissionError, () => ann.publish({ n: 10 })],
    [enroute.FilterError, () => ann.subscribe(filter)],
    [enroute.FilterError, () => ann.shared("a", filter)],
    [enroute.NotFoundError, () => ann.durable("ann:unknown")],
    [enroute.NoRespondersError, () => ann.request({ n: 1 }, { timeout: LONG })],
  ];
  for (const [ErrorClass, call] of failures) {
    const error = await call().then(assert.fail, (thrown) => thrown);
    assert.ok(error instanceof ErrorClass && error instanceof Error && error.hint, error);
    assert.deepEqual([error.cause.kind, error.name], [error.kind, ErrorClass.name]);
    if (error.span) assert.deepEqual(error.span, [22, 23]);
  }
  await assert.rejects(broker.connect({ token: "wrong" }).publish({ n: 1 }), { hint: /connect\(\)/ });
  for (const address of ["localhost:7480", "", "http://ann:secret@localhost"]) {
    assert.throws(() => enroute.connect(address), { kind: "address" });
  }
});

test("filters see a large event, and its receipt names only the hidden values", async (t) => {
  const client = (await Broker.start(t)).connect();
  const alerts = await client.subscribe("article SUFFIX 'alert'");
  const { warnings } = await client.publish({ n: 1, article: `${"x".repeat(70_000)}alert`, "a.b": 1, a: { b: 2 } });
  assert.deepEqual([await take(alerts, 1), warnings.map((warning) => warning.includes('"a.b"'))], [[1], [true]]);
});

test("a batch stays below 1 MiB per call, and its keys identify each event", async (t) => {
  const broker = await Broker.start(t);
  const events = numbers(60).map((n) => ({ n, text: "é".repeat(20_000) }));
  const sizes = [];
  const spy = (url, options) => (sizes.push(Buffer.byteLength(options.body)), fetch(url, options));
  const { ids } = await broker.connect({ fetch: spy }).publishBatch(events, { key: "import" });
  assert.ok(Math.max(...sizes) < 1 << 20);
  assert.deepEqual((await broker.connect().publishBatch(events, { key: "import" })).ids, ids);
  assert.equal(new Set(ids).size, 60);
});

test("a topic combines with a filter, and a durable event has an age", async (t) => {
  const client = (await Broker.start(t)).connect();
  const warm = await client.subscribe(enroute.topic("home/+", "value > 20"));
  const stored = await client.durable("stored", enroute.topic("home/b"));
  assert.deepEqual([warm.warnings, stored.warnings], [[], []]);
  await client.publishTopic("away/a", "30");
  await client.publishTopic("home/a", "19");
  await client.publish({ value: 21 }, { topic: "home/a" });
  const passing = await warm.next();
  assert.deepEqual([passing.data, "ageMs" in passing], [{ value: 21 }, false]);
  await client.publish({ value: 22 }, { topic: "home/b", durable: true });
  for (const receiver of [warm, stored]) assert.ok((await receiver.next()).ageMs > 0);
  assert.match((await client.publish({ topic: "van/command" })).warnings[0], /without its levels/);
  await assert.rejects(client.subscribe(enroute.topic("#/a")), { kind: "topic" });
});
