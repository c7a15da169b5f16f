import assert from "node:assert/strict";
import { test } from "node:test";
import { allOf } from "enroute-pubsub";
import { Broker, numbers, take } from "./support.mjs";

const OWN = { text: "owner = :me", params: { me: "ann" } };

test("every receiver takes lists, dates and confined filters", async (t) => {
  const client = (await Broker.start(t)).connect();
  const params = { places: ["SFO", "x') OR (TRUE"], from: new Date(1e12) };
  const filter = allOf(OWN, { text: "dest IN :places AND at > :from OR n = 1", params });
  await client.durableHandle("stored").create(filter);
  const receivers = [await client.subscribe(filter), await client.shared("a", filter), await client.durable("stored")];
  const event = { owner: "ann", dest: "SFO", at: new Date(2e12) };
  const events = [{ owner: "bob" }, { dest: "LAX" }, { at: new Date(0) }, {}];
  await client.publishBatch(
    events.map((change, index) => ({ ...event, ...change, n: index + 1 })),
    { durable: true },
  );
  for (const receiver of receivers) assert.deepEqual(await take(receiver, 1), [4]);
  const where = "dest IN :places AND at > :from";
  const live = await client.live({ filter: OWN, key: "n", since: "1h", where, params });
  while ((await live.next()).kind !== "ready");
  assert.deepEqual([...live.rows.keys()], [4]);
});

test("a user's expression is validated alone, and cannot read the parameters of others", async (t) => {
  const client = (await Broker.start(t)).connect();
  assert.deepEqual(await client.validate(allOf(OWN, "a = 1 OR TRUE"), { event: { owner: "bob", a: 1 } }), {
    canonical: "owner = 'ann'",
    attributes: ["a", "owner"],
    warnings: [],
    matches: false,
  });
  assert.match((await client.validate(allOf(OWN, "owner = 'bob'"))).warnings[0], /contradict/);
  await assert.rejects(client.validate(allOf(OWN, "a=1) OR (z=2")), { name: "FilterError", span: [3, 4] });
  await assert.rejects(client.validate(allOf(OWN, "a = :me")), { name: "FilterError" });
  await assert.rejects(client.live({ filter: OWN, key: "n", where: "a = :me" }), { name: "FilterError" });
  await assert.rejects(client.validate(allOf(undefined, "TRUE")), { kind: "option" });
  await assert.rejects(client.validate(OWN, { params: { me: "bob" } }), { kind: "option" });
  for (const a of [null, NaN, [[1]], {}, new Date(NaN)]) {
    await assert.rejects(client.validate("a IN :a", { params: { a } }), { kind: "option" });
  }
});

test("filters on one stream keep their text and their own parameters", async (t) => {
  const client = (await Broker.start(t)).connect({ maxWaitingConnections: 1 });
  // The canonical form of this filter has too many tokens.
  const text = ["n = :n", ...numbers(6).map((n) => `(a${n} = 1 OR b${n} IS NULL)`)].join(" AND ");
  const all = await Promise.all([1, 2].map((n) => client.subscribe(text, { params: { n }, onGap: () => undefined })));
  await client.publishBatch([{ n: 1 }, { n: 2 }]);
  assert.deepEqual(await Promise.all(all.map((each) => take(each, 1))), [[1], [2]]);
});

test("filters go in the URL if a proxy refuses them in a body", async (t) => {
  const proxy = async (url, options) =>
    url.href.includes("v1/subscribe") ? new Response("Forbidden", { status: 403 }) : fetch(url, options);
  const client = (await Broker.start(t)).connect({ maxWaitingConnections: 1, fetch: proxy });
  const subscribe = (n) => client.subscribe("n = :n", { params: { n }, onGap: () => undefined });
  const all = [await subscribe(1), await subscribe(2)];
  await client.publishBatch([{ n: 1 }, { n: 2 }]);
  assert.deepEqual(await Promise.all(all.map((each) => take(each, 1))), [[1], [2]]);
});
