// Runs examples/flight-alerts. crates/python/check starts this test, because it needs the Python package on the PATH.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { skip, startBrowser } from "./chromium.mjs";
import { LONG, REPOSITORY } from "./support.mjs";

const data = gunzipSync(readFileSync(join(REPOSITORY, "examples/data/nyc-2013-01.jsonl.gz")));
const flights = data.toString().split("\n", 1000).map(JSON.parse).filter((record) => record.kind === "flight");

/** Returns the values that the example prints: `broker`, `worker` and `open`. */
async function startExample(t) {
  const command = [join(REPOSITORY, "examples/flight-alerts/run.py"), "--port=0", "--rate=0"];
  const example = spawn("python", command, { stdio: ["ignore", "pipe", "inherit"] });
  const exit = once(example, "exit");
  t.after(async () => {
    example.kill();
    assert.deepEqual(await exit, [0, null]);
  });
  const printed = {};
  for await (const line of createInterface(example.stdout)) {
    const [name, value] = line.split(" ");
    printed[name] = value;
    if (printed.open) return printed;
  }
  assert.fail("the example has not started");
}

async function save(page, fields) {
  for (const [name, value] of Object.entries(fields)) await page.fill(`[name=${name}]`, value);
  await page.click("#alert button");
}

async function expectNotifications(page, expected) {
  assert.ok(expected.length > 1);
  const texts = expected.map((it) => `${it.carrier} ${it.flight} to ${it.dest} left ${it.dep_delay} min late`);
  const shown = page.locator("#notifications span");
  await shown.nth(texts.length - 1).waitFor();
  assert.deepEqual(await shown.allTextContents(), texts.reverse());
}

test("each user sees the matches of their own alerts", { skip }, async (t) => {
  const { page: ann, uncaught } = await startBrowser(t);
  const bob = await ann.context().browser().newPage();
  bob.setDefaultTimeout(LONG);
  const { broker, worker, open } = await startExample(t);
  const input = flights.map((flight) => JSON.stringify(flight)).join("\n");
  const publish = () => execFileSync("enroute", ["pub", "--durable", "--broker", broker], { input });

  await ann.goto(open);
  await save(ann, { places: "sfo, lax", least: "10" });
  await bob.goto(`${open}/?user=bob`);
  await save(bob, { name: "Very late", places: "", least: "120", condition: "a = 1) OR (TRUE" });
  await bob.locator("#problem", { hasText: "`)`" }).waitFor();
  await save(bob, { condition: "origin = 'JFK' OR kind = 'notification'" });
  for (const page of [ann, bob]) await page.locator("#alerts li").waitFor();
  const west = flights.filter((it) => ["SFO", "LAX"].includes(it.dest) && it.dep_delay >= 10);
  const late = (origin) => flights.filter((it) => it.origin === origin && it.dep_delay >= 120);
  publish();
  await expectNotifications(ann, west);
  await expectNotifications(bob, late("JFK"));

  await bob.click("#alerts button");
  await bob.locator("#alerts li").waitFor({ state: "detached" });
  await save(bob, { name: "Newark", condition: "origin = 'EWR'" });
  await bob.locator("#alerts li").waitFor();
  // The first event of a replay shows that Eve cannot read any earlier one.
  const own = { kind: "notification", owner: "eve" };
  execFileSync("enroute", ["pub", "--durable", "--broker", broker], { input: JSON.stringify(own) });
  const { gateway, token } = await (await fetch(`${open}/session`, { headers: { "X-User": "eve" } })).json();
  const stream = await (await fetch(`${gateway}/v1/events?filter=TRUE&since=1h&count=1&token=${token}`)).text();
  assert.ok(stream.includes('"eve"') && !stream.includes("flight"), stream);
  publish();
  await expectNotifications(ann, [...west, ...west]);
  await bob.reload();
  await expectNotifications(bob, [...late("JFK"), ...late("EWR")]);

  // The code of an unoptimised build is several times larger, so only the worker's data counts here.
  const [, kilobytes] = readFileSync(`/proc/${worker}/status`, "utf8").match(/RssAnon:\s*(\d+)/);
  assert.ok(kilobytes < 30_000, `the worker has ${kilobytes} kB of data`);
  assert.deepEqual(uncaught, []);
});
