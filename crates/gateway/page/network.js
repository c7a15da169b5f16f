// What the page shows, made of the latest status. docs/reference/metrics.md says what its members mean.

/** This broker, `brokers`, `leaves` and `sites` by their ids, `links` of this broker, `clients`, and `rates`. */
let network = null;

/** Names that neighbours have said, and those of brokers that were neighbours. */
const names = new Map();

function readStatus(status, now) {
  const { broker } = status;
  readNames(status);
  const brokers = new Map(broker.brokers.map((one) => [one.id, one]));
  addThoseAbove(broker, brokers);
  const queues = new Map(status.link_queues.map((queue) => [queue.link, queue]));
  const links = [...broker.links, ...uplinkOf(broker)].map((link) =>
    readLink({ ...queues.get(link.link), ...link, id: link.neighbour }, now),
  );
  const leaves = new Map(broker.leaves.map((leaf) => [leaf.id, readLink({ ...queues.get(leaf.link), ...leaf }, now)]));
  const clients = status.clients.map((client) => readClient(client, status, now));
  const rates = readRates(status, now);
  const hosts = countHosts(brokers.values());
  const sites = readSites(status, leaves);
  return { id: broker.id, now, status, broker, brokers, hosts, links, leaves, sites, clients, rates };
}

/** The leaves, and the absent sites whose last hub is this broker, in the order of their names. */
function readSites({ broker, extension }, leaves) {
  const absent = (extension?.fleet?.brokers ?? []).filter((one) => one.hub === broker.id && one.state !== "online");
  const sites = [...absent.map((one) => [one.id, { ...one, reachable: false }]), ...leaves];
  return new Map(sites.sort(([a], [b]) => NAME_ORDER.compare(names.get(a) ?? a, names.get(b) ?? b)));
}

function readNames({ software, broker, link_queues, past_neighbours = {}, extension }) {
  for (const { id, name } of extension?.fleet?.brokers ?? []) if (name) names.set(id, name);
  const past = Object.entries(past_neighbours).map(([neighbour, software]) => ({ neighbour, software }));
  for (const one of [...past, ...link_queues, { neighbour: broker.id, software }]) {
    const name = one.software.split(" on ").slice(1).join(" on ");
    if (name) names.set(one.neighbour, name);
  }
}

/** A broker's name, else the host on which it runs, with the port if others do too, else the beginning of its id. */
function nameOf(id) {
  const address = addressOf(network.brokers.get(id));
  return (
    names.get(id) ?? (address && network.hosts.get(address.host) === 1 ? address.host : address?.text) ?? id.slice(0, 8)
  );
}

/** Where a broker listens, of its multiaddresses. A loopback address counts only if it has no other. */
function addressOf(broker) {
  const addresses = broker?.addresses ?? [];
  const address = addresses.find((one) => !/^\/(ip4\/127\.|ip6\/::1\/)/.test(one)) ?? addresses[0];
  const [, host, port] = /^\/\w+\/([^/]+)\/\w+\/(\d+)/.exec(address ?? "") ?? [];
  return host && { host, text: `${host.includes(":") ? `[${host}]` : host}:${port}` };
}

/** How many brokers run on each host. */
function countHosts(brokers) {
  const hosts = new Map();
  for (const broker of brokers) {
    const host = addressOf(broker)?.host;
    hosts.set(host, (hosts.get(host) ?? 0) + 1);
  }
  return hosts;
}

/** A leaf broker knows no others than those on its way to the core, and what the first of these wants. */
function addThoseAbove({ id: self, uplink }, brokers) {
  let below = self;
  for (const id of uplink?.path ?? []) {
    const interest = below === self ? uplink.interest : 0;
    brokers.set(id, {
      id,
      interest,
      reachable: true,
      parent: below,
      neighbours: [below],
      addresses: [],
      isAbove: true,
    });
    below = id;
  }
}

function uplinkOf({ uplink }) {
  return uplink?.link == null || !uplink.path.length ? [] : [{ ...uplink, neighbour: uplink.path[0], in_sync: true }];
}

function readLink(link, now) {
  const key = "link " + link.link;
  const sent = perSecond(key + " sent", link.events_sent, now);
  const received = perSecond(key + " received", link.events_received, now);
  const dropping = perSecond(key + " dropped", link.events_dropped ?? 0, now);
  remember(key + " sent", sent + received);
  return { events_waiting: 0, events_dropped: 0, ...link, sent, received, dropping, history: history(key + " sent") };
}

function readClient(client, status, now) {
  const key = "client " + client.client;
  const delivering = perSecond(key, client.delivered, now);
  const name = status.client_names?.[client.client] ?? client.software;
  const address = status.client_addresses?.[client.client] ?? (client.peer_id ? "–" : "in-process");
  return { ...client, name, address, delivering, dropping: perSecond(key + " dropped", client.dropped, now) };
}

function readRates({ broker: { counters }, dropped, extension }, now) {
  const lost = lostEvents(counters) + (dropped ? dropped.clients + dropped.links : 0) + (extension?.counters.evicted ?? 0);
  const rates = {
    published: perSecond("published", counters.published, now),
    delivered: perSecond("delivered", counters.delivered, now),
    forwarded: perSecond("forwarded", counters.forwarded, now),
    lost: perSecond("lost", lost, now),
  };
  for (const [name, value] of Object.entries(rates)) remember(name, value);
  return rates;
}

function lostEvents(counters) {
  const lost = Object.keys(counters).filter((name) => name.startsWith("lost_"));
  return lost.reduce((sum, name) => sum + counters[name], 0);
}

/** The brokers on the path to another one, from this one to that. */
function pathTo(id) {
  const path = [id];
  while (path[0] !== network.id && parentOf(path[0]) && path.length < 100) path.unshift(parentOf(path[0]));
  return path;
}

/** The last broker before another one on the path to it. */
function parentOf(id) {
  if (id === network.id) return null;
  if (network.leaves.has(id)) return network.id;
  return network.brokers.get(id)?.parent;
}
