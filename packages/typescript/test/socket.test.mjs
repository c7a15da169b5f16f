import assert from "node:assert/strict";
import { test } from "node:test";
import { Broker, numbers, take } from "./support.mjs";

const SOCKET = { transport: "websocket", maxWaitingConnections: 1 };

test("subscriptions come and go without a gap, and continue after a crash", async (t) => {
  const broker = await Broker.start(t);
  const [client, gaps, all] = [broker.connect(SOCKET), [], []];
  const onGap = (gap) => gaps.push(gap.kind);
  for (const n of numbers(20)) all.push(await client.subscribe("n IN :n", { params: { n: [n] }, onGap }));
  await assert.rejects(client.live({ filter: "n >", key: "n" }), { name: "FilterError" });
  await all.pop().close();
  await broker.restart();
  await client.publishBatch(
    numbers(20).map((n) => ({ n })),
    { durable: true },
  );
  assert.deepEqual((await Promise.all(all.map((each) => take(each, 1)))).flat(), numbers(19));
  assert.deepEqual(gaps, Array(19).fill("disconnected"));
});

test("a query that is not read delays no other stream, and catches up", async (t) => {
  const client = (await Broker.start(t)).connect(SOCKET);
  const live = await client.live({ filter: "n > 0", key: "n" });
  while ((await live.next()).kind !== "ready");
  const all = await client.subscribe("n > 0");
  await client.publishBatch(numbers(100).map((n) => ({ n, text: "é".repeat(5_000) })));
  assert.deepEqual(await take(all, 100), numbers(100));
  while (live.rows.size < 100) await live.next();
});

test("a closed query returns its quota", async (t) => {
  const broker = await Broker.start(t, "[gateway.http_limits]\nmax_streams = 1");
  const client = broker.connect(SOCKET);
  for (const n of numbers(3)) await (await client.live({ filter: `n = ${n}`, key: "n" })).close();
  assert.throws(() => broker.connect({ transport: "ws" }), { kind: "option" });
});
