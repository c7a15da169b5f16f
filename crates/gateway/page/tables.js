// Clients, links and brokers in words. The order follows the figures every five seconds, but not under somebody's hand.

const FEW_ROWS = 10;
const REORDERED = 5000;

class Table {
  /** A column has a title, a value, and may have `text` for people, `go` for an id, `open`, `isCode` and `bad`. */
  constructor(title, columns, { key, none, sort = 0, isDown = true }) {
    Object.assign(this, {
      title,
      columns,
      key,
      none,
      sort,
      isDown,
      rows: [],
      order: [],
      ordered: 0,
      showsAll: false,
      marked: null,
    });
    this.heading = html("h3");
    this.head = html(
      "tr",
      {},
      columns.map((column, index) =>
        html(
          "th",
          { scope: "col", class: column.isNumber && "number" },
          html("button", { click: () => this.sortBy(index) }, column.title),
        ),
      ),
    );
    this.body = html("tbody");
    this.grid = html("div", { class: "scroll" }, html("table", {}, html("thead", {}, this.head), this.body));
    this.more = html("button", { click: () => this.toggle() });
    this.empty = html("p", { class: "soft" }, none);
    this.box = html("div", { class: "table" }, this.heading, this.empty, this.grid, this.more);
    byId("tables").append(this.box);
  }

  sortBy(column) {
    this.isDown = this.sort === column ? !this.isDown : Boolean(this.columns[column].isNumber);
    this.sort = column;
    this.ordered = 0;
    this.show();
  }

  toggle() {
    this.showsAll = !this.showsAll;
    this.show();
  }

  mark(key) {
    Object.assign(this, { marked: key, showsAll: true });
    this.show();
    (this.body.querySelector(".marked") ?? this.box).scrollIntoView({ block: "center" });
  }

  show(rows = this.rows) {
    this.rows = rows;
    this.box.hidden = !rows.length && !this.none;
    setText(this.heading, this.title + (rows.length ? ` (${number(rows.length)})` : ""));
    this.empty.hidden = rows.length > 0;
    this.grid.hidden = !rows.length;
    this.more.hidden = rows.length <= FEW_ROWS;
    setText(this.more, this.showsAll ? "Show fewer" : `Show all ${number(rows.length)}`);
    this.reorder();
    const shown = this.showsAll ? this.order : this.order.slice(0, FEW_ROWS);
    while (this.body.children.length > shown.length) this.body.lastElementChild.remove();
    while (this.body.children.length < shown.length) this.body.append(this.newRow());
    shown.forEach((row, index) => this.fill(this.body.children[index], row));
  }

  /** Sorts the rows, or puts them into the order that they had, new ones last. */
  reorder() {
    const isInUse = this.grid.matches(":hover, :focus-within");
    if (!this.ordered || (performance.now() - this.ordered > REORDERED && !isInUse)) {
      const { value } = this.columns[this.sort];
      const compare = (a, b) => (value(a) < value(b) ? -1 : value(a) > value(b) ? 1 : 0);
      this.order = [...this.rows].sort((a, b) => (this.isDown ? compare(b, a) : compare(a, b)));
      this.ordered = performance.now();
      [...this.head.children].forEach((cell, index) => {
        if (index === this.sort) cell.setAttribute("aria-sort", this.isDown ? "descending" : "ascending");
        else cell.removeAttribute("aria-sort");
      });
    } else {
      const present = new Map(this.rows.map((row) => [this.key(row), row]));
      const kept = this.order.map((row) => this.key(row)).filter((key) => present.has(key));
      this.order = [...new Set([...kept, ...present.keys()])].map((key) => present.get(key));
    }
  }

  newRow() {
    return html(
      "tr",
      {},
      this.columns.map((column) => html("td", { class: column.isNumber && "number" })),
    );
  }

  fill(line, row) {
    const key = String(this.key(row));
    const isOther = line.dataset.key !== key;
    line.dataset.key = key;
    line.className = this.marked != null && this.key(row) === this.marked ? "marked" : "";
    this.columns.forEach((column, index) => {
      const cell = line.children[index];
      const value = (column.text ?? column.value)(row);
      const text = typeof value === "number" ? number(value) : value;
      const isOutdated = isOther || cell.textContent !== legible(text);
      if (column.go && isOutdated) cell.replaceChildren(linkTo(column.go(row)));
      else if (column.open && isOutdated)
        cell.replaceChildren(html("button", { class: "link", click: () => column.open(row) }, text));
      else if (column.isCode && isOutdated) cell.replaceChildren(verbatim(text));
      else if (!column.go && !column.open) setText(cell, text);
      if (column.bad) cell.classList.toggle("bad", Boolean(column.bad(row)));
    });
  }
}

const count = (title, value, text, bad) => ({ title, value, text, bad, isNumber: true });
const pace = (title, value, bad) => count(title, value, (row) => rate(value(row)), bad);
const brokerColumn = (title) => ({ title, value: (row) => nameOf(row.id), go: (row) => row.id });
const traffic = [
  pace("Sent/s", (link) => link.sent),
  pace("Received/s", (link) => link.received),
  count("Queued", (link) => link.events_waiting),
  count(
    "Dropped",
    (link) => link.events_dropped,
    undefined,
    (link) => link.dropping,
  ),
];

const interestOf = (broker) => (broker.id === network.id ? network.broker.announced : (broker.interest ?? 0));

const deviceState = (device) =>
  device.connection
    ? `Connected for ${duration(device.connection.seconds)}`
    : device.connected_at
      ? `Connected to ${nameOf(device.connected_at)}`
      : `Disconnected for ${duration(device.disconnected_seconds ?? 0)}`;

function deviceTopics(device) {
  const shown = device.subscriptions.slice(0, 3).map((one) => one.topic);
  const more = device.subscription_count - shown.length;
  return (shown.join(", ") || "–") + (more ? ` and ${number(more)} more` : "");
}

const tables = {
  devices: new Table(
    "MQTT clients",
    [
      { title: "Client id", value: (device) => device.client_id },
      { title: "User", value: (device) => device.user ?? "–" },
      { title: "Address", value: (device) => device.connection?.address ?? "–" },
      { title: "State", value: deviceState },
      { title: "Subscriptions", value: deviceTopics },
      count("Backlog", (device) => device.backlog),
      count("Dropped", (device) => device.dropped),
    ],
    { key: (device) => JSON.stringify([device.client_id, device.user]), none: "No MQTT client was found.", sort: 5 },
  ),
  clients: new Table(
    "Clients",
    [
      { title: "Client", value: (client) => client.client },
      { title: "Name", value: (client) => client.name },
      { title: "Address", value: (client) => client.address },
      pace("Delivered/s", (client) => client.delivering),
      count("Queued", (client) => client.waiting),
      count(
        "Dropped",
        (client) => client.dropped,
        undefined,
        (client) => client.dropping,
      ),
      { title: "When slow", value: (client) => client.slow_subscriber.replace("push_back", "block").replaceAll("_", " ") },
    ],
    { key: (client) => client.client, none: "No client is connected.", sort: 3 },
  ),
  links: new Table(
    "Links",
    [
      brokerColumn("Neighbour"),
      ...traffic,
      count(
        "Round trip",
        (link) => link.round_trip_us ?? 0,
        (link) => milliseconds(link.round_trip_us),
      ),
      { title: "Origin", value: (link) => REASONS[link.reason] ?? "–" },
    ],
    {
      key: (link) => link.link,
      none: "This broker has no links. To join a network, start it with --peer and the address of another broker.",
      sort: 1,
    },
  ),
  leaves: new Table(
    "Leaf brokers",
    [
      brokerColumn("Leaf broker"),
      ...traffic,
      count(
        "Subscribes to",
        (leaf) => leaf.interest,
        (leaf) => filters(leaf.interest),
      ),
    ],
    { key: (leaf) => leaf.link, sort: 1 },
  ),
  brokers: new Table(
    "Brokers",
    [
      brokerColumn("Broker"),
      {
        title: "State",
        value: (broker) => (broker.reachable ? "reachable" : "unreachable"),
        bad: (broker) => !broker.reachable,
      },
      count(
        "Hops",
        (broker) => pathTo(broker.id).length - 1,
        (broker) => (broker.reachable ? pathTo(broker.id).length - 1 : "–"),
      ),
      count(
        "Subscribes to",
        interestOf,
        (broker) => filters(interestOf(broker)),
      ),
      count("Links", (broker) => broker.neighbours.length),
    ],
    { key: (broker) => broker.id, sort: 2, isDown: false },
  ),
  durable: new Table(
    "Durable subscriptions",
    [
      { title: "Name", value: (one) => one.name, open: (one) => durablePanel.open(one.name) },
      { title: "Filter", value: (one) => one.filter, isCode: true },
      count("Backlog", (one) => one.waiting),
      count(
        "Oldest",
        (one) => one.oldest_seconds ?? 0,
        (one) => (one.oldest_seconds == null ? "–" : duration(one.oldest_seconds)),
      ),
      count("Consumers", (one) => one.consumers ?? one.takers),
      count("In flight", (one) => one.in_flight ?? one.in_hand),
      count("Dead letters", (one) => one.dead_letters ?? one.given_up),
      count("Evicted", (one) => one.evicted ?? 0),
    ],
    { key: (one) => one.name, sort: 2 },
  ),
  groups: new Table(
    "Queue groups",
    [
      { title: "Name", value: (group) => group.name },
      count("Members here", (group) => group.members),
      count("In flight", (group) => group.in_hand),
      count("Queued", (group) => group.waiting),
    ],
    { key: (group) => group.name, sort: 3 },
  ),
  refused: new Table(
    "Refused connections",
    [
      { title: "Peer id", value: (one) => one.peer_id },
      { title: "Reason", value: (one) => one.reason },
    ],
    { key: (one) => one.peer_id + one.reason, isDown: false },
  ),
};

const deviceTotals = html("p", { id: "device-totals", class: "soft" });
const deviceSearch = html("input", {
  id: "find-device",
  type: "search",
  placeholder: "Find a client id, user or address",
  "aria-label": "Find an MQTT client",
  autocomplete: "off",
});
tables.durable.box.id = "durable-table";
tables.durable.heading.after(html("p", { id: "durable-cut", class: "soft" }));
tables.durable.box.after(byId("durable"));
tables.devices.heading.after(html("div", { class: "heading" }, deviceTotals, deviceSearch));

/** The status lists only the largest backlogs, so the broker does the searching. */
async function showDevices() {
  const { mqtt } = network.status;
  const search = deviceSearch.value.trim();
  if (!mqtt) return void (tables.devices.box.hidden = true);
  const page = search && (await ask("v1/devices?search=" + encodeURIComponent(search)).catch((failure) => failure));
  if (search !== deviceSearch.value.trim()) return;
  if (page.detail) return setText(deviceTotals, sentencesOf(page));
  const devices = page ? page.devices : mqtt.devices;
  const totals = `${number(mqtt.connected)} connected, ${number(mqtt.disconnected)} disconnected, backlog ${number(mqtt.backlog)}.`;
  const isCut = page ? page.next : mqtt.devices_left_out;
  const cut = page ? `the first ${number(devices.length)} matches` : `the ${number(devices.length)} largest backlogs`;
  setText(deviceTotals, totals + (isCut ? ` The table has ${cut}.` : ""));
  tables.devices.show(devices);
}

function showTables() {
  showDevices();
  tables.clients.show(network.clients.filter((client) => !isHiddenClient(client)));
  tables.links.show(network.links);
  tables.leaves.show([...network.leaves.values()]);
  tables.brokers.show([...network.brokers.values()]);
  tables.durable.show(network.status.extension?.durable ?? network.broker.durable.subscriptions);
  durablePanel.update(tables.durable.rows);
  byId("durable-cut").hidden = !isDurableListCut(network.status);
  const listed = "the table has those with dead letters or the largest backlogs";
  setText(byId("durable-cut"), `Of ${number(durableCount())}, ${listed}.`);
  tables.groups.show(network.broker.groups.filter((group) => !isHiddenGroup(group)));
  tables.refused.show(network.status.refused);
}
