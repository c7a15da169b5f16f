import assert from "node:assert/strict";
import { createHash, createHmac } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { Broker, deferred, numbers, scratch, take } from "./support.mjs";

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

const SECRET = "0123456789abcdef".repeat(2);
const OLD_SECRET = SECRET.toUpperCase();

function jwt(seconds, claims = {}, secret = SECRET) {
  const payload = { iss: "login", aud: "enroute", sub: "ann", least: 0, exp: Date.now() / 1_000 + seconds, ...claims };
  const text = [{ alg: "HS256" }, payload].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"));
  return [...text, createHmac("sha256", secret).update(text.join(".")).digest("base64url")].join(".");
}

/** `endOldTokens` removes the old key, which ends its tokens as their expiry would. */
async function startWithIssuer(t) {
  const file = join(scratch(), "secret");
  writeFileSync(file, `${SECRET}\n${OLD_SECRET}`);
  const issuer = `issuer = "login"\naudience = "enroute"\nalgorithm = "HS256"\nkey_file = "${file}"`;
  const broker = await Broker.start(t, `${user("a")}\n[[gateway.issuers]]\n${issuer}\nsubscribe = "n > :least"`);
  const endOldTokens = () => {
    writeFileSync(file, SECRET);
    broker.reload();
  };
  return { broker, endOldTokens, file };
}

/** Returns a function that fires the timers of all leases, and waits until each has been set again. */
function controlRenewals(t) {
  const [real, timers] = [globalThis.setTimeout, []];
  let onSet;
  t.mock.method(globalThis, "setTimeout", (callback, delay, ...rest) => {
    if (!(delay > 1_800_000 && delay < 3_600_000)) return real(callback, delay, ...rest);
    timers.push(callback);
    onSet?.();
  });
  return () => {
    const [due, [renewed, resolve]] = [timers.splice(0), deferred()];
    onSet = () => timers.length === due.length && resolve();
    for (const fire of due) fire();
    return renewed;
  };
}

test("receivers outlive their first JWT without an interruption, but only if their client renews it", async (t) => {
  const { broker, endOldTokens } = await startWithIssuer(t);
  const renewAll = controlRenewals(t);
  const [first, receivers] = [jwt(3_600, {}, OLD_SECRET), []];
  for (const transport of ["http", "websocket"]) {
    const tokens = [first, undefined, jwt(3_600)]; // The first renewal fails.
    const client = broker.connect({ transport, token: () => tokens.shift() });
    const live = await client.live({ filter: "n > 0", key: "n" });
    while ((await live.next()).kind !== "ready");
    const options = { onGap: assert.fail };
    receivers.push(live, await client.subscribe("TRUE", options), await client.responder("TRUE", options));
  }
  const expiring = await broker.connect({ token: first }).subscribe("TRUE", { onGap: () => undefined });
  await renewAll();
  await renewAll();
  endOldTokens();
  await assert.rejects(expiring.next(), { name: "PermissionError" });
  const expired = broker.connect({ token: jwt(-1) });
  await assert.rejects(expired.subscribe("TRUE"), { name: "PermissionError", message: /expired/ });
  const publisher = broker.connect({ token: "a" });
  await publisher.publish({ n: 1 });
  await assert.rejects(publisher.request({ n: 1 }, { timeout: 100 }), { kind: "timeout" });
  for (const receiver of receivers) assert.deepEqual(await take(receiver, 1), [1]);
});

test("a lease needs the same user and rights, and ends with its latest token", async (t) => {
  const { broker, endOldTokens } = await startWithIssuer(t);
  const stream = await fetch(`${broker.url}/v1/events?filter=TRUE&token=${jwt(3_600)}`);
  const lease = `${broker.url}/v1/leases/${stream.headers.get("enroute-lease")}`;
  const renew = async (token) => (await fetch(`${lease}?token=${token}`, { method: "POST" })).status;
  const refused = [jwt(-1), "a", jwt(3_600, { sub: "bob" }), jwt(3_600, { least: 5 })];
  assert.deepEqual(await Promise.all(refused.map(renew)), [401, 404, 404, 409]);
  assert.equal(await renew(jwt(3_600, {}, OLD_SECRET)), 200);
  endOldTokens();
  assert.match(await stream.text(), /ended/);
  assert.equal(await renew(jwt(3_600)), 404);
});

test("established receivers wait for a late key, but new ones do not", async (t) => {
  const { broker, endOldTokens, file } = await startWithIssuer(t);
  let secret = OLD_SECRET;
  const [token, options] = [() => jwt(3_600, {}, secret), { onGap: () => undefined }];
  const [refusals, rows] = [[], []];
  for (const transport of ["http", "websocket"]) {
    const connect = () => {
      const [refused, resolve] = deferred();
      let retries = 0;
      refusals.push(refused);
      const onRetry = ({ kind }) => kind === "token_key" && ++retries > 2 && resolve();
      return broker.connect({ transport, token, onRetry });
    };
    rows.push((await connect().subscribe("TRUE", options)).next());
    const live = await connect().live({ filter: "n > 0", key: "n", since: "start" });
    const firstRow = async () => {
      for await (const change of live) if (change.kind === "enter") return change;
    };
    rows.push(firstRow());
  }
  secret = "late".repeat(8);
  endOldTokens();
  await Promise.all(refusals);
  await assert.rejects(broker.connect({ token }).subscribe("TRUE"), { name: "PermissionError" });
  await broker.connect({ token: "a" }).publish({ n: 1 }, { durable: true });
  writeFileSync(file, secret);
  for (const { data } of await Promise.all(rows)) assert.equal(data.n, 1);
});
