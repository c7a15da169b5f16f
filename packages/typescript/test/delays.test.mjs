import assert from "node:assert/strict";
import { test } from "node:test";
import { Broker, deferred, take } from "./support.mjs";

test("a source is reported as complete, even after a reconnect", async (t) => {
  const hub = await Broker.start(t);
  const uplink = () => `leaf = ["${hub.address}"]`;
  const site = await Broker.start(t, uplink());
  const live = await hub.connect().subscribe("n > 0", { since: "1h", onGap() {} });
  await site.connect().publish({ n: 1 }, { durable: true });
  await take(live, 1);
  await site.kill();

  const [[gap, onGap], [complete, onComplete]] = [deferred(), deferred()];
  const replay = await hub.connect().subscribe("n > 0", { since: "1h", onGap, onComplete });
  const { unreachable, after } = await gap;
  await hub.restart();
  await site.restart(uplink());
  assert.deepEqual([unreachable, after.startsWith(await complete), await take(replay, 1)], [true, true, [1]]);
});
