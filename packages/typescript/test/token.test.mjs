import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { Broker, numbers, take } from "./support.mjs";

const user = (token) =>
  `[[gateway.users]]\nname = "ann"\ntoken = "sha256:${createHash("sha256").update(token).digest("hex")}"`;

for (const transport of ["http", "websocket"]) {
  test(`a refused token is replaced once for all calls, over ${transport}`, async (t) => {
    const broker = await Broker.start(t, user("first"));
    const answers = [() => "first", () => Promise.reject(new Error("the login server is down")), async () => "second"];
    const client = broker.connect({ transport, token: () => answers.shift()() });
    const all = await Promise.all(numbers(3).map(() => client.subscribe("n > 0", { onGap: () => undefined })));
    await broker.restart(user("second"));
    await broker.connect({ token: "second" }).publish({ n: 1 }, { durable: true });
    for (const each of all) assert.deepEqual(await take(each, 1), [1]);
    await assert.rejects(broker.connect({ token: () => "first" }).publish({}), { name: "PermissionError" });
    await assert.rejects(broker.connect({ token: () => undefined }).publish({}), { kind: "option" });
  });
}
