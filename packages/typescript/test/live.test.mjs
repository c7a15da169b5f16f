import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { Broker, deferred } from "./support.mjs";

const ORDERS = { filter: "kind = 'order'", key: "id", order: "version", since: "1h" };
const order = (id, version, more = {}) => ({ kind: "order", id, version, state: "open", ...more });

/** Returns the next change that is not a warning. */
async function next(live) {
  const change = await live.next();
  return change.kind === "warning" ? next(live) : change;
}

/** Returns the changes before the next `ready`, sorted, in the form "leave 7 reset". */
async function untilReady(live) {
  const changes = [];
  for (let change = await next(live); change.kind !== "ready"; change = await next(live)) {
    changes.push([change.kind, change.key, change.why].join(" ").trim());
  }
  return changes.sort();
}

test("rows enter, change and leave, with their nesting and large keys", async (t) => {
  const client = (await Broker.start(t)).connect();
  const [id, customer] = [2n ** 60n + 1n, { tier: "gold", tags: ["a"] }];
  await client.publishBatch([order(id, 1, { customer }), order(2, 1), order(2, 2, { state: "paid" })], {
    durable: true,
  });
  const query = { where: "state = :state", params: { state: "open" }, select: ["customer", "total"] };
  const live = await client.live({ ...ORDERS, ...query });
  assert.deepEqual(await next(live), { kind: "enter", key: id, data: { id, customer }, silent: false });
  assert.deepEqual(await next(live), { kind: "ready" });

  const wait = new AbortController();
  const waiting = live.next({ signal: wait.signal });
  wait.abort(new RangeError());
  await assert.rejects(waiting, RangeError);
  await client.publish(order(id, 2, { total: 5 }));
  assert.deepEqual(await next(live), { kind: "update", key: id, data: { id, total: 5 }, silent: false });
  assert.deepEqual([...live.rows], [[id, { id, total: 5 }]]);
  await client.publish(order(id, 3, { state: "paid" }));
  assert.deepEqual([await next(live), live.rows.size], [{ kind: "leave", key: id, why: "unmatched" }, 0]);

  const last = live.next();
  await client.close();
  assert.equal(await last, null);
});

test("after a crash of the broker, only the differences are reported", async (t) => {
  const broker = await Broker.start(t);
  let isReachable = Promise.resolve();
  const reader = broker.connect({ fetch: (...call) => isReachable.then(() => fetch(...call)) });
  const publisher = broker.connect();
  await publisher.publishBatch([order("same", 1), order("changed", 1), order("paid", 1)], { durable: true });
  const live = await reader.live({ ...ORDERS, where: "state = 'open'" });
  assert.deepEqual(await untilReady(live), ["enter changed", "enter paid", "enter same"]);

  const [outage, endOutage] = deferred();
  isReachable = outage;
  await broker.restart();
  const missed = [order("changed", 2), order("paid", 2, { state: "paid" }), order("new", 1)];
  await publisher.publishBatch(missed, { durable: true });
  assert.deepEqual([await next(live), live.rows.size], [{ kind: "stale" }, 3]);
  endOutage();
  assert.deepEqual(await untilReady(live), ["enter new", "leave paid reset", "update changed"]);
  assert.deepEqual([...live.rows.keys()].sort(), ["changed", "new", "same"]);

  const token = createHash("sha256").update("a").digest("hex");
  await broker.restart(`[[gateway.users]]\nname = "ann"\ntoken = "sha256:${token}"`);
  await assert.rejects(untilReady(live), { name: "PermissionError" });
});

test("silence, a missing table and a likely mistake are reported", async (t) => {
  const client = (await Broker.start(t)).connect();
  await client.publish(order(1, 1), { durable: true });
  const quiet = await client.live({ ...ORDERS, silent: 50, every: 10 });
  while (!(await next(quiet)).silent);
  const missing = await client.live({ table: "missing", where: "state = open", staleAfter: 1_000 });
  assert.match((await missing.next()).message, /'open'/);
  assert.deepEqual(await next(missing), { kind: "stale" });
});

test("invalid and ended queries free their connection", async (t) => {
  const client = (await Broker.start(t)).connect({ maxWaitingConnections: 1 });
  await assert.rejects(client.live({ ...ORDERS, where: "state =" }), { name: "FilterError" });
  await assert.rejects(client.live({ ...ORDERS, table: "north" }), { kind: "invalid_argument" });
  await assert.rejects(client.live({ table: "north", evry: 1 }), { kind: "option" });
  const lifetime = new AbortController();
  const live = await client.live({ ...ORDERS, signal: lifetime.signal });
  await assert.rejects(client.live(ORDERS), { kind: "too_many_connections" });
  await untilReady(live);
  const last = live.next();
  lifetime.abort();
  await assert.rejects(last, { name: "AbortError" });
  await untilReady(await client.live(ORDERS));
});

test("rows with a computed key are deleted, and expire", async (t) => {
  const client = (await Broker.start(t)).connect();
  const table = { filter: "kind = 'order'", key: ["UPPER(kind)", "id"] };
  const deleting = await client.live({ ...table, deleteWhen: "state IN :final", params: { final: ["paid"] } });
  const expiring = await client.live({ ...table, expireAfter: 1_000 });
  await Promise.all([deleting, expiring].map(untilReady));
  await client.publish(order(7, 1));
  const [{ key }] = await Promise.all([deleting, expiring].map(next));
  assert.deepEqual(JSON.parse(key), ["ORDER", 7]);
  assert.deepEqual(await next(expiring), { kind: "leave", key, why: "evicted", detail: "expired" });
  await client.publish(order(7, 2, { state: "paid" }));
  assert.deepEqual(await next(deleting), { kind: "leave", key, why: "unmatched", detail: "deleted" });
});
