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
  const broker = await Broker.start(t, `${user("admin")}${user("ann")}publish = "*"\nsubscribe = "owner = 'ann'"`);
  const [admin, ann] = ["admin", "ann"].map((token) => broker.connect({ token }));
  await admin.filterSet("foreign").create({ within: "owner = 'ann'" });
  await admin.filterSet("ann:wide").create();
  for (const set of [ann.filterSet("foreign"), ann.filterSet("ann:wide")]) {
    const calls = [set.put("a", "TRUE"), set.remove("a"), set.match({}), set.consume(), names(set)];
    calls.push(set.replace("", []));
    await Promise.all(calls.map((call) => assert.rejects(call, { kind: "not_owner" })));
  }
  await (await ann.filterSet("ann:early").consume()).close();
  assert.equal((await ann.filterSet("ann:early").create({ within: "n > 0", maxAttempts: 3 })).maxAttempts, 3);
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

test("only the failed names are retried, also after a crash, and become a dead letter", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const alerts = client.filterSet("alerts");
  const worker = await alerts.consume();
  await alerts.create({ within: "n > 0", maxAttempts: 2 });
  await alerts.putMany(["a", "b", "c"].map((name) => ({ name, filter: "n = 1" })));
  await client.publish({ n: 1 }, { durable: true });
  const attempt = async (expected, failing) => {
    const hit = await worker.next();
    assert.deepEqual(hit.matched, expected);
    assert.throws(() => hit.fail("other"), { kind: "not_matched" });
    const running = hit.forEachName(async (name) => assert.ok(!failing.includes(name)));
    assert.throws(() => hit.ack(), { kind: "unfinished" });
    await running;
    assert.deepEqual([[...hit.failed.keys()], await hit.ack()], [failing, true]);
  };
  await attempt(["a", "b", "c"], ["a", "c"]);
  await broker.restart();
  await attempt(["a", "c"], ["a", "c"]);
  await attempt(["a", "c"], ["c"]);
  assert.equal(await alerts.queue.redeliver(), 1);
  await attempt(["c"], []);
});

test("a prefix is replaced unless its input fails, and whatever is listed is accepted", async (t) => {
  const alerts = (await Broker.start(t)).connect().filterSet("alerts");
  const entry = (name, filter = "n = 1") => ({ name, filter });
  const counts = ({ stored, unchanged, removed }) => [stored, unchanged, removed];
  const large = `n IN (${numbers(900)}) AND (${numbers(6).map((n) => `a${n} = 1`).join(" OR ")})`;
  const all = [...numbers(1_100).map((n) => entry(`a/${n}`)), entry("b/1", large)];
  assert.deepEqual(counts(await alerts.replace("", all)), [1_101, 0, 0]);
  async function* interrupted() {
    yield entry("a/1");
    throw new Error("the database has gone");
  }
  await assert.rejects(alerts.replace("a/", interrupted()), /database/);
  await assert.rejects(alerts.replace("a/", [entry("a/1", "n >")]), { name: "FilterError" });
  await assert.rejects(alerts.replace("a/", [entry("b/2")]), /does not start with/);
  assert.deepEqual(counts(await alerts.replace("", alerts.list())), [0, 1_101, 0]);
  assert.deepEqual(counts(await alerts.replace("a/", [entry("a/1"), entry("a/2", "n = 2")])), [1, 1, 1_098]);
  assert.deepEqual(await names(alerts), ["a/1", "a/2", "b/1"]);
});
