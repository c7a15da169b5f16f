// The brokers of the network that are online, asleep or overdue.

/**
 * @typedef {object} FleetBroker
 * @property {string} id
 * @property {string} name
 * @property {string | null} hub
 * @property {string} state
 * @property {number | null} absent_seconds
 * @property {boolean} is_drained
 * @property {boolean} has_duplicate_key
 */

/**
 * @param {Element} row
 * @param {FleetBroker} broker
 * @returns {void}
 */
function fillFleetRow(row, broker) {
  const absence = broker.absent_seconds == null ? "–" : duration(broker.absent_seconds);
  const note = broker.has_duplicate_key ? "duplicate key" : broker.is_drained ? "drained" : "";
  const texts = [broker.name || "–", broker.id, broker.hub ? "leaf" : "core", broker.state, absence, note];
  texts.forEach((text, column) => setText(row.children[column], text));
  row.classList.toggle("bad", broker.state === "overdue" || broker.has_duplicate_key);
}

/**
 * @param {{ online: number, asleep: number, overdue: number, brokers: FleetBroker[] } | undefined} fleet
 * @returns {void}
 */
function showFleet(fleet) {
  // The map already shows a network that has only reachable core brokers.
  byId("fleet").hidden = !fleet?.brokers.some((broker) => broker.hub || broker.state !== "online");
  if (!fleet) return;
  const { online, asleep, overdue, brokers } = fleet;
  const rest = online + asleep + overdue > brokers.length ? " Run “enroute fleet list” to see them all." : "";
  const counts = `${number(online)} online, ${number(asleep)} asleep, ${number(overdue)} overdue.`;
  setText(byId("fleet-summary"), counts + rest);
  const body = byId("fleet-rows");
  while (body.children.length > brokers.length) body.lastElementChild?.remove();
  while (body.children.length < brokers.length) {
    const cells = ["", "", "", "", "number", ""].map((name) => html("td", { class: name }));
    body.append(html("tr", {}, cells));
  }
  brokers.forEach((broker, index) => fillFleetRow(body.children[index], broker));
}
