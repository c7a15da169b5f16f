// What is known of the chosen broker, and of the link to it.

/** The id of a broker or leaf broker. */
let chosen = null;

const REASONS = {
  accepted: "inbound",
  configured: "configured",
  chosen: "chosen (near)",
  chosen_far: "chosen (random)",
};

/** Chooses a broker; a client is shown in its table. */
function choose(whom, isFarAway) {
  if (whom.client != null) return tables.clients.mark(whom.client);
  chosen = whom;
  map.draw();
  showChosen();
  if (isFarAway) byId("network").scrollIntoView();
}

function showChosen() {
  const leaf = network.leaves.get(chosen);
  const broker = network.brokers.get(chosen);
  const site = network.sites.get(chosen);
  if (!site && !broker) return choose(network.id);
  const link = leaf ?? network.links.find((link) => link.id === chosen);
  const kind = chosen === network.id ? "This broker" : site ? "Leaf of this broker" : "Broker";
  const facts =
    chosen === network.id ? factsOfSelf() : leaf ? factsOfLeaf(leaf) : site ? factsOfAbsent(site) : factsOfBroker(broker);
  setText(byId("chosen-kind"), kind);
  setText(byId("chosen-name"), nameOf(chosen));
  showFacts([...facts, ...(link ? factsOfLink(link) : [])]);
  showTraffic(link);
  showNeighbours(chosen === network.id ? network.links.map((link) => link.id) : (broker?.neighbours ?? (leaf ? [network.id] : [])));
}

function factsOfSelf() {
  const { broker, status, clients } = network;
  // A restricted user gets only the total, and its own clients.
  const isListed = clients.some((client) => client.software === "http gateway") || clients.length >= broker.clients;
  const visible = number(Math.max(0, broker.clients - clients.filter(isHiddenClient).length));
  return [
    ["Clients", isListed ? visible : `${number(broker.clients)}, including internal ones`],
    ["Subscriptions", number(broker.subscriptions + durableCount())],
    ["Links", number(network.links.length)],
    ["Leaf brokers", number(network.leaves.size)],
    ["Publishes", scopeText(broker.scope)],
    ["Uptime", duration(Math.max(0, Math.round((network.now - broker.incarnation) / 1000)))],
    ["Address", addressOf(status)?.text],
    ["Software", status.software.split(" on ")[0]],
    ["Id", broker.id],
  ];
}

function factsOfBroker(broker) {
  const path = pathTo(broker.id);
  const way = path.length < 3 ? "direct" : `${counted(path.length - 1, "hop")}, via ${nameOf(path[1])}`;
  const state = broker.reachable ? ["Route", way] : ["State", "unreachable", true];
  const isAsked = network.broker.scope !== "nobody";
  const wants = ["Subscribes to", isAsked ? filters(broker.interest) : "unknown until a client publishes here"];
  if (broker.isAbove) return [state, wants, ["Id", broker.id]];
  return [
    state,
    wants,
    ["Announced to it", filters(broker.announced)],
    ["Publishes", scopeText(broker.scope)],
    ["Address", addressOf(broker)?.text],
    ["Id", broker.id],
  ];
}

const factsOfLeaf = (leaf) => [
  ["Subscribes to", filters(leaf.interest)],
  ["Announced to it", filters(leaf.told)],
  ["Publishes", scopeText(leaf.scope)],
  ["Id", leaf.id],
];
const factsOfAbsent = (site) => [
  ["State", site.state, needsAttention(site)],
  ["Absent for", site.absent_seconds != null && duration(site.absent_seconds)],
  ["Id", site.id],
];
const scopeText = (scope) =>
  (scope !== "nobody" && scope.split(" OR ").filter((clause) => !isHiddenFilter(clause)).join(" OR ")) || "no publishers";
const filters = (count) => (count ? counted(count, "filter") : "nothing");

function factsOfLink(link) {
  return [
    ["Sent", rate(link.sent) + "/s"],
    ["Received", rate(link.received) + "/s"],
    ["Queued", number(link.events_waiting)],
    ["Dropped", number(link.events_dropped), link.dropping],
    ["Round trip", milliseconds(link.round_trip_us)],
    ["Link origin", REASONS[link.reason]],
  ];
}

/** Each fact has a name, a value, and whether that is bad. */
function showFacts(facts) {
  const list = byId("chosen").querySelector("dl");
  while (list.children.length > facts.length) list.lastElementChild.remove();
  while (list.children.length < facts.length) list.append(html("div", {}, html("dt"), html("dd")));
  facts.forEach(([name, value, isBad], index) => {
    const [term, detail] = list.children[index].children;
    setText(term, name);
    setText(detail, value || "–");
    detail.className = isBad ? "bad" : "";
  });
}

function showTraffic(link) {
  const box = byId("chosen-traffic");
  box.hidden = !link;
  if (!link) return;
  if (!box.firstChild)
    box.append(newCurve(), html("p", { class: "ends" }, html("span", {}, "link traffic, last 2 min"), html("span")));
  const most = drawCurve(box.firstChild, link.history);
  setText(box.lastChild.lastChild, `peak ${rate(most)}/s`);
}

function showNeighbours(ids) {
  const box = byId("chosen-links");
  const names = ids.map((id) => id + nameOf(id)).join();
  if (box.dataset.names === names) return;
  box.dataset.names = names;
  const list = html(
    "ul",
    {},
    ids.map((id) => html("li", {}, linkTo(id))),
  );
  box.replaceChildren(...(ids.length ? [html("p", { class: "soft small" }, "Linked to"), list] : []));
}
