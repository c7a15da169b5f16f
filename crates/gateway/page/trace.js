// Where an event would go, and what keeps it from everybody else.

/** Lines of each list. */
const LISTED = 50;

const eventMap = new NetworkMap(byId("event-map"));
/** The ways of the event that was asked for, each a list of ids from this broker on. */
let ways = [];
/** Numbers the traces, so that a late response does not replace a newer one. */
let traceNumber = 0;

function showEvent({ text, times }) {
  byId("event").value = text;
  byId("event-topic").value = "";
  byId("event-times").value = times.join(", ");
  byId("trace").scrollIntoView();
  return traceEvent();
}

async function traceEvent() {
  const query = new URLSearchParams({ event: byId("event").value });
  const topic = byId("event-topic").value.trim();
  if (topic) query.set("topic", topic);
  for (const name of byId("event-times").value.split(",")) if (name.trim()) query.append("time", name.trim());
  // The subscriptions of a test would crowd out the user's near misses.
  trying?.abort();
  const turn = ++traceNumber;
  setText(byId("goes"), "Waiting for the broker…");
  for (const list of ["hints", "wanting", "others"]) byId(list).replaceChildren();
  const answer = await ask("v1/trace?" + query).catch((problem) => problem);
  if (turn !== traceNumber) return;
  byId("hints").replaceChildren(...(answer.hints ?? []).map((hint) => html("p", { class: "small" }, hint.message)));
  if (!answer.brokers) {
    setText(byId("goes"), sentencesOf(answer));
    byId("others").parentElement.hidden = true;
    return drawWays([]);
  }
  const brokers = [...answer.brokers, ...answer.leaves, ...(answer.parent ? [answer.parent] : [])];
  const tests = new Set(answer.subscriptions.filter((one) => one.filter?.includes(TEST_MARK)).map((one) => one.client));
  answer.subscriptions = answer.subscriptions.filter((one) => {
    if (tests.has(one.client)) return false;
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
  showVerdicts("wanting", wanting, (one) => verbatim(one.filter ?? ""));
  showVerdicts("others", others, whyNot);
  byId("others").parentElement.hidden = !others.length;
}

/**
 * @template Verdict
 * @param {string} list the id of the element
 * @param {Verdict[]} verdicts
 * @param {(verdict: Verdict) => Element} describe
 * @returns {void}
 */
function showVerdicts(list, verdicts, describe) {
  const items = verdicts.slice(0, LISTED).map((one) => html("li", {}, whoIs(one), describe(one)));
  const more = verdicts.length - items.length;
  byId(list).replaceChildren(...items, ...(more ? [html("li", { class: "soft" }, `and ${number(more)} more`)] : []));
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
        absent.slice(0, LISTED).map(({ id, name }) => name || id).join(", ") +
        (absent.length > LISTED ? " and more." : "."),
    denial && `Other brokers may want it too. Fetching their filters needs the right to publish it, but ${denial}.`,
    !complete && !denial && "Subscriptions are still synchronizing, so the result may be incomplete.",
  ];
  return words.filter(Boolean).join(" ");
}

function whoIs({ client, name, id, path, wants }) {
  if (client === 0) return html("p", {}, `${wants ? "Stored session" : "Durable subscription"} ${name}`);
  const clientName = network.clients.find((one) => one.client === client)?.name;
  if (client != null)
    return html(
      "p",
      {},
      html("button", { class: "link", click: () => choose({ client }) }, `Client ${client}`),
      clientName ? [" (", html("bdi", {}, clientName), ")"] : null,
      ", subscription ",
      html("bdi", {}, name),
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
    verbatim(filter),
    ", but the event fails ",
    verbatim(fails.join(", ")),
  );
}

function drawWays(found) {
  ways = found;
  eventMap.draw(ways);
}
