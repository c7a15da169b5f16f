// Runs the package in Chromium, on a page whose origin differs from the broker's.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { skip, startBrowser } from "./chromium.mjs";
import { skipNginx, startNginx } from "./nginx.mjs";
import { Broker, LONG, numbers } from "./support.mjs";

function serveFile(request, response) {
  if (!/^\/\w+\.js$/.test(request.url)) return response.writeHead(200, { "content-type": "text/html" }).end();
  const script = readFileSync(new URL(`../dist${request.url}`, import.meta.url));
  response.writeHead(200, { "content-type": "text/javascript" }).end(script);
}

/** Runs in a tab. */
async function openQueries([tab, queries, timeout]) {
  const { connect } = await import("/index.js");
  const client = connect("/enroute", { token: () => "a", transport: "websocket", timeout });
  const open = async (query) => {
    const live = await client.live({ filter: "tab = :tab AND query = :query", key: "query", params: { tab, query } });
    while ((await live.next()).kind !== "ready");
    return live;
  };
  Object.assign(globalThis, { client, queries: await Promise.all(queries.map(open)) });
}

test("in Chromium", { skip }, async (t) => {
  const { page, port, uncaught } = await startBrowser(t, serveFile);
  const user = `[[gateway.users]]\nname = "ann"\ntoken = "sha256:${createHash("sha256").update("a").digest("hex")}"`;
  const broker = await Broker.start(t, `[gateway]\norigins = ["http://127.0.0.1:${port}"]\n${user}`);

  async function open(host) {
    await page.goto(`http://${host}:${port}/`, { timeout: LONG });
    await page.evaluate(
      async ([url, timeout]) => {
        const { connect } = await import("/index.js");
        globalThis.client = connect(url, { token: "a", timeout, retryTimeout: timeout });
      },
      [broker.url, LONG],
    );
  }

  await t.test("a page that the broker does not allow gets a hint", async () => {
    await open("localhost");
    const hint = await page.evaluate(() => globalThis.client.status().catch((error) => error.hint));
    assert.match(hint, /origins/);
  });

  await t.test("closed live queries free their connections", async () => {
    await open("127.0.0.1");
    const keys = await page.evaluate(async (all) => {
      const { client } = globalThis;
      const keys = [];
      for (const id of all) {
        for await (const change of await client.live({ filter: "kind = 'row'", key: "id" })) {
          if (change.kind === "ready") await client.publish({ kind: "row", id });
          if (change.kind === "enter" && keys.push(change.key)) break;
        }
      }
      return keys;
    }, numbers(8));
    assert.deepEqual(keys, numbers(8));
  });

  await t.test("twenty subscriptions and three consumers leave room for calls", async () => {
    await open("127.0.0.1");
    const results = await page.evaluate(async (all) => {
      const { client } = globalThis;
      const subscribe = (n) => client.subscribe("n = :n", { params: { n }, onGap: () => undefined });
      const subscriptions = await Promise.all(all.map(subscribe));
      const orders = await client.durable("orders", "kind = 'order'");
      const images = await client.group("resize", "kind = 'image'", { onGap: () => undefined });
      const quotes = await client.responder("kind = 'quote'", { onGap: () => undefined });
      const fifth = await client.shared("jobs", "TRUE").catch((error) => error.kind);
      const [order, image] = [orders.next(), images.next()];
      void (async () => {
        for await (const request of quotes) await request.reply({ n: request.data.of });
      })();

      await client.publishBatch(all.map((n) => ({ n })));
      const received = await Promise.all(subscriptions.map(async (each) => (await each.next()).data.n));
      const requests = all.map((of) => client.request({ kind: "quote", of }, { timeout: 60_000 }));
      const replies = (await Promise.all(requests)).map((reply) => reply.data.n);
      await client.publish({ kind: "image" });
      await client.publish({ kind: "order", serial: 2n ** 62n }, { key: "first" });
      const { duplicate } = await client.publish({ kind: "order", serial: 2n ** 62n }, { key: "first" });
      const acks = [await (await order).ack(), await (await image).ack()];
      Object.assign(globalThis, { orders, subscription: subscriptions[0] });
      return { fifth, received, replies, duplicate, acks, serial: (await order).data.serial };
    }, numbers(20));
    const expected = { fifth: "too_many_connections", duplicate: true, acks: [true, true], serial: 2n ** 62n };
    assert.deepEqual(results, { ...expected, received: numbers(20), replies: numbers(20) });
  });

  await t.test("the page carries on after a crash of the broker", async () => {
    await broker.restart();
    const results = await page.evaluate(async () => {
      const { client, orders, subscription } = globalThis;
      await client.publish({ kind: "order", n: 1, serial: 2 }, { durable: true });
      const serials = [(await orders.next()).data.serial, (await subscription.next()).data.serial];
      const handle = client.durableHandle("orders");
      const { maxAttempts } = await handle.update({ maxAttempts: 3 });
      await orders.close();
      await handle.delete();
      const remaining = await client.listDurable();
      await client.close();
      return { serials, maxAttempts, remaining };
    });
    assert.deepEqual([results, uncaught], [{ serials: [2, 2], maxAttempts: 3, remaining: [] }, []]);
  });

  await t.test("ten tabs have ten live queries each behind nginx", { skip: skipNginx }, async (t) => {
    const site = await startNginx(t, { "/": `http://127.0.0.1:${port}`, "/enroute/": broker.url });
    const [tabs, sockets] = [[], []];
    for (const number of numbers(10)) {
      // The tabs of one context share its six connections to a host.
      const tab = await page.context().newPage();
      tab.on("websocket", (socket) => sockets.push(socket)).on("pageerror", (error) => uncaught.push(error));
      await tab.goto(site, { timeout: LONG });
      await tab.evaluate(openQueries, [number, numbers(10), LONG]);
      tabs.push(tab);
    }
    const rows = numbers(10).map((tab) => numbers(10).map((query) => ({ tab, query })));
    await tabs[0].evaluate((events) => globalThis.client.publishBatch(events), rows.flat());
    const read = () => Promise.all(globalThis.queries.map(async (live) => (await live.next()).data));
    const received = await Promise.all(tabs.map((tab) => tab.evaluate(read)));
    assert.deepEqual([received, sockets.length, uncaught], [rows, 10, []]);
  });
});
