import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { Broker, numbers } from "./support.mjs";

async function names(set, options) {
  const all = [];
  for await (const { name } of set.list(options)) all.push(name);
  return all;
}

test("a worker gets the names that matched when the event was stored, also after a crash", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const alerts = client.filterSet("alerts/ü");
  await assert.rejects(alerts.match({}), { name: "NotFoundError" });
  const worker = await alerts.consume();
  await alerts.put("..", "at > :from", { params: { from: new Date(0) } });
  await alerts.put("ann/1", "n IN :n", { params: { n: [1, 2] } });
  const event = { n: 1, at: new Date() };
  await client.publish(event, { durable: true });
  assert.deepEqual(await alerts.match(event), ["..", "ann/1"]);
  assert.deepEqual([await alerts.remove(".."), await alerts.remove("..")], [true, false]);
  await broker.restart();
  await client.publish(event, { durable: true });
  assert.deepEqual((await alerts.queue.peek())[1].matched, ["ann/1"]);
  const [first, second] = [await worker.next(), await worker.next()];
  await Promise.all([first.nack(), second.ack()]);
  const again = await worker.next();
  assert.deepEqual([first.matched, second.matched, again.matched], [["..", "ann/1"], ["ann/1"], ["..", "ann/1"]]);
});

test("a bad filter in a batch is named, and loses no good one", async (t) => {
  const alerts = (await Broker.start(t)).connect().filterSet("alerts");
  assert.equal((await alerts.create({ within: "n > 0", maxAttempts: 3 })).maxAttempts, 3);
  const good = numbers(1_100).map((n) => ({ name: `good/${n}`, filter: "n = :n", params: { n } }));
  const bad = [
    { name: "", filter: "n = 1" },
    { name: "absent" },
    { name: "huge", filter: "n = :n", params: { n: "x".repeat(5 << 20) } },
    { name: "nan", filter: "n = :n", params: { n: NaN } },
    { name: "outside", filter: "n = 0" },
    { name: "surrogate", filter: "n = 1 AND a = '\ud800'" },
    { name: "syntax", filter: "n >" },
  ];
  const nameOf = ({ name }) => name;
  const report = await alerts.putMany([...bad, { name: "odd", filter: "n = 1 AND dest = SFO" }, ...good]);
  assert.deepEqual(report.refused.map(nameOf).sort(), bad.map(nameOf));
  assert.deepEqual([report.stored, report.warnings.map(nameOf)], [1_101, ["odd"]]);
  assert.deepEqual(await names(alerts, { prefix: "good/" }), good.map(nameOf).sort());
  await assert.rejects(alerts.put("odd", "n >"), { name: "FilterError", span: [3, 3] });
  assert.equal((await alerts.queue.show()).filters, 1_101);
});

test("a restricted user has only its own sets, and only its own events in them", async (t) => {
  const user = (name) =>
    `[[gateway.users]]\nname = "${name}"\ntoken = "sha256:${createHash("sha256").update(name).digest("hex")}"\n`;
  const broker = await Broker.start(t, `${user("admin")}${user("ann")}subscribe = "owner = 'ann'"`);
  const [admin, ann] = ["admin", "ann"].map((token) => broker.connect({ token }));
  await admin.filterSet("foreign").create({ within: "owner = 'ann'" });
  await admin.filterSet("ann:wide").create();
  for (const set of [ann.filterSet("foreign"), ann.filterSet("ann:wide")]) {
    const calls = [set.put("a", "TRUE"), set.remove("a"), set.match({}), set.consume(), names(set)];
    await Promise.all(calls.map((call) => assert.rejects(call, { kind: "not_owner" })));
  }
  const put = (name, filter) =>
    fetch(`${broker.url}/v1/sets/ann:own/filters?name=${name}&token=ann`, {
      method: "PUT",
      body: JSON.stringify({ filter }),
    }).then((response) => response.status);
  assert.deepEqual([await put("all", "TRUE"), await put("other", "owner = 'bob'")], [200, 403]);
  await admin.publishBatch([{ owner: "bob" }, { owner: "ann" }], { durable: true });
  const { data, matched } = await (await ann.filterSet("ann:own").consume()).next();
  assert.deepEqual([data, matched], [{ owner: "ann" }, ["all"]]);
});
