// Where an event would go, and what keeps it from everybody else.

/** Lines of each list. */
const LISTED = 50;

const eventMap = new NetworkMap(byId("event-map"));
/** The ways of the event that was asked for, each a list of ids from this broker on. */
let ways = [];

function showEvent(attributes) {
  byId("event").value = JSON.stringify(attributes);
  byId("trace").scrollIntoView();
  return traceEvent();
}

async function traceEvent() {
  const answer = await ask("v1/trace?" + new URLSearchParams({ event: byId("event").value })).catch(
    (problem) => problem,
  );
  byId("hints").replaceChildren(...(answer.hints ?? []).map((hint) => html("p", { class: "small" }, hint.message)));
  if (!answer.brokers) {
    setText(byId("goes"), answer.detail ?? "The broker does not respond.");
    byId("wanting").replaceChildren();
    byId("others").replaceChildren();
    byId("others").parentElement.hidden = true;
    return drawWays([]);
  }
  const brokers = [...answer.brokers, ...answer.leaves, ...(answer.parent ? [answer.parent] : [])];
  answer.subscriptions = answer.subscriptions.filter((one) => {
    const client = network.clients.find(({ client }) => client === one.client);
    return client ? !isHiddenClient(client) : !isHiddenFilter(one.filter);
  });
  for (const one of brokers) if (isHiddenFilter(one.filter)) one.filter = one.wants ? "(internal)" : null;
  const all = [...answer.subscriptions, ...brokers];
  const [wanting, others] = [all.filter((one) => one.wants), all.filter((one) => !one.wants)];
  drawWays(brokers.filter((one) => one.wants && one.path.length).map((one) => [network.id, ...one.path]));
  setText(
    byId("goes"),
    sumUp(
      answer,
      brokers.filter((one) => one.wants),
    ),
  );
  byId("wanting").replaceChildren(
    ...wanting.slice(0, LISTED).map((one) => html("li", {}, whoIs(one), html("code", {}, one.filter ?? ""))),
  );
  byId("others").replaceChildren(...others.slice(0, LISTED).map((one) => html("li", {}, whoIs(one), whyNot(one))));
  byId("others").parentElement.hidden = !others.length;
}

function sumUp({ subscriptions, durable, groups, absent = [], complete, denial }, brokers) {
  const links = new Set(ways.flatMap((way) => way.slice(1).map((id, index) => [way[index], id].sort().join())));
  const here = subscriptions.filter((one) => one.wants).length + durable.length;
  const words = [
    brokers.length
      ? `${counted(brokers.length, "other broker")} would receive it, over ${counted(links.size, "link")}.`
      : "No other broker would receive it.",
    here ? `${counted(here, "local subscription")} would match.` : "No local subscription would match.",
    durable.length && `It would be stored for ${durable.join(", ")}.`,
    groups.length && `One member of each of ${groups.join(", ")} would receive it.`,
    absent.length &&
      `If it is durable, it waits for the stored subscriptions of ${counted(absent.length, "absent site")}: ` +
        `${absent.slice(0, LISTED).map(({ id, name }) => name || id).join(", ")}.`,
    denial && `Other brokers may want it too. Fetching their filters needs the right to publish it, but ${denial}.`,
    !complete && !denial && "Subscriptions are still synchronizing, so the result may be incomplete.",
  ];
  return words.filter(Boolean).join(" ");
}

function whoIs({ client, name, id, path, wants }) {
  if (client === 0) return html("p", {}, `${wants ? "Stored session" : "Durable subscription"} ${name}`);
  if (client != null)
    return html(
      "p",
      {},
      html("button", { class: "link", click: () => choose({ client }) }, `Client ${client}`),
      `, subscription ${name}`,
    );
  const by =
    path.length > 1 ? " via " + path.slice(0, -1).map(nameOf).join(", ") : path.length ? " directly" : "";
  return html("p", {}, linkTo(id), html("span", { class: "soft small" }, by));
}

function whyNot({ filter, fails, path }) {
  if (path && !path.length) return html("span", { class: "small bad" }, "unreachable");
  if (!filter) return html("span", { class: "small soft" }, "has no matching subscription");
  return html(
    "span",
    { class: "small soft" },
    "accepts ",
    html("code", {}, filter),
    ", but the event fails ",
    html("code", {}, fails.join(", ")),
  );
}

function drawWays(found) {
  ways = found;
  eventMap.draw(ways);
}
