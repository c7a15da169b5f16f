import assert from "node:assert/strict";
import { test } from "node:test";
import { topic } from "enroute-pubsub";
import { Broker } from "./support.mjs";

/** Publishes a JSON message, and returns it as each kind of receiver sees it. */
async function receiveEverywhere(client) {
  const filter = topic("+/reading");
  const set = client.filterSet("alerts");
  await set.put("all", filter);
  const receivers = [
    await client.shared("shared", filter),
    await client.durable("durable", filter),
    await client.group("group", filter),
    await client.subscribe(filter),
    await set.consume(),
  ];
  await client.publishTopic("van/reading", '{"fuel":61}', { durable: true });
  receivers.push(await client.subscribe(filter, { since: "1h" }));
  const messages = await Promise.all(receivers.map((receiver) => receiver.next()));
  return [...messages, ...(await client.durableHandle("durable").peek())];
}

for (const transport of ["http", "websocket"]) {
  test(`every receiver sees the topic and the attributes over ${transport}`, async (t) => {
    for (const message of await receiveEverywhere((await Broker.start(t)).connect({ transport }))) {
      assert.deepEqual(message.data, { fuel: 61 });
      assert.equal(message.topic, "van/reading");
      assert.equal(message.attributes["topic.l1"], "van");
    }
  });
}

test("the attributes of a document are those of the gateway's flat view", async (t) => {
  const broker = await Broker.start(t);
  const client = broker.connect();
  const documents = await client.durable("documents", "n = 1");
  const document = { n: 1, topic: "a/b", a: { b: { c: 2 }, none: null }, empty: {}, items: [{ k: 1 }], at: new Date() };
  await client.publish(document, { durable: true });
  const message = await documents.next();
  const { events } = await (await fetch(`${broker.url}/v1/durable/documents/events`)).json();
  assert.deepEqual(message.attributes, events[0].attributes);
  assert.equal(message.topic, undefined, "a topic without its levels may be forged");
  message.attributes = { own: true };
  assert.deepEqual(message.attributes, { own: true });
});

test("an invalid retry leaves the message unsettled", async (t) => {
  const [message] = await receiveEverywhere((await Broker.start(t)).connect());
  for (const options of [{ delay: -1 }, { delay: "5s" }, { delay: 86_400_001 }, { delay: 0, deadLetter: true }]) {
    await assert.rejects(message.nack("no", options), { kind: "option" });
  }
  assert.equal(await message.nack("later", { delay: 86_400_000 }), true);
});
