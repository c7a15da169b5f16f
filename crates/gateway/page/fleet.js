// The brokers of the network that are online, asleep or overdue, and whether the hubs admit them.

/**
 * @typedef {object} FleetInvitation
 * @property {number} expires_at
 * @property {number | null} renewed_until
 * @property {string | null} publish
 * @property {string | null} subscribe
 */

/**
 * @typedef {object} FleetBroker
 * @property {string} id
 * @property {string} name
 * @property {string | null} hub
 * @property {string} state
 * @property {number | null} absent_seconds
 * @property {boolean} is_drained
 * @property {boolean} has_duplicate_key
 * @property {string | null} [peer_id]
 * @property {string | null} [standing]
 * @property {FleetInvitation | null} [invitation]
 * @property {{ at: number, reason: string } | null} [last_refusal]
 * @property {number | null} [backlog]
 * @property {string | null} [version]
 * @property {string | null} [health]
 * @property {string[]} [problems]
 * @property {number | null} [last_event_seconds]
 * @property {boolean} [has_pending_hubs]
 */

/**
 * @typedef {object} Fleet
 * @property {number} online
 * @property {number} asleep
 * @property {number} overdue
 * @property {number} [expiring]
 * @property {number} [expired]
 * @property {number} [revoked]
 * @property {number} [refused]
 * @property {FleetBroker[]} brokers
 */

const FLEET_CELLS = ["", "", "", "lines", "number", "number", "number", "", "lines", "lines", "lines"];
const NAME_ORDER = new Intl.Collator("en", { numeric: true });
const NOT_ADMITTED = ["expired", "revoked", "refused"];

/**
 * @param {number} seconds since 1970
 * @returns {string} the time in UTC, to the minute
 */
function fleetTime(seconds) {
  const date = new Date(seconds * 1000);
  return Number.isNaN(date.getTime()) ? "–" : date.toISOString().replace(/T(..:..).*/, " $1 UTC");
}

/**
 * @param {FleetBroker} broker
 * @returns {string}
 */
function fleetInvitation({ standing, invitation }) {
  if (!invitation) return "–";
  const hasExpired = invitation.expires_at * 1000 < Date.now();
  const verb = hasExpired ? "expired" : standing === "expiring" ? "expires soon," : "until";
  const renewal = invitation.renewed_until ? "\na renewal is waiting" : "";
  return `${verb} ${fleetTime(invitation.expires_at).split(" ")[0]}${renewal}`;
}

/**
 * @param {FleetInvitation} invitation
 * @returns {string}
 */
function fleetRights({ publish, subscribe }) {
  return publish === subscribe ? (publish ?? "all") : `publish ${publish ?? "all"}\nsubscribe ${subscribe ?? "all"}`;
}

/**
 * @param {FleetBroker} broker
 * @returns {string}
 */
function fleetNote({ state, peer_id, last_refusal: refusal, has_duplicate_key, is_drained, has_pending_hubs }) {
  // The peer id would fill the row.
  const reason = peer_id ? refusal?.reason.split(peer_id).join("…") : refusal?.reason;
  const notes = [
    has_duplicate_key ? "duplicate key" : is_drained ? "drained" : "",
    has_pending_hubs ? "new hubs pending" : "",
    refusal && state !== "online" ? `Refused ${fleetTime(refusal.at)}: ${reason}` : "",
  ];
  return notes.filter(Boolean).join("\n");
}

/**
 * @param {FleetBroker} broker
 * @returns {boolean}
 */
function needsAttention({ standing, state, health, has_duplicate_key }) {
  const isDegraded = health === "degraded";
  return NOT_ADMITTED.includes(standing ?? "") || state === "overdue" || isDegraded || has_duplicate_key;
}

/**
 * @param {FleetBroker} broker
 * @returns {number} its group in the table
 */
function fleetRank(broker) {
  return [needsAttention(broker), broker.standing === "expiring", broker.state !== "online", true].indexOf(true);
}

/**
 * @param {Element} row
 * @param {FleetBroker} broker
 * @returns {void}
 */
function fillFleetRow(row, broker) {
  const isShutOut = NOT_ADMITTED.includes(broker.standing ?? "");
  const texts = [
    broker.name || broker.id,
    broker.hub || broker.last_refusal ? "leaf" : "core",
    isShutOut ? `${broker.standing}` : broker.state,
    [broker.health ?? "–", ...(broker.problems ?? [])].join("\n"),
    broker.absent_seconds == null ? "–" : duration(broker.absent_seconds),
    broker.last_event_seconds == null ? "–" : `${duration(broker.last_event_seconds)} ago`,
    broker.backlog == null ? "–" : number(broker.backlog),
    broker.version ?? "–",
    fleetInvitation(broker),
    broker.invitation ? fleetRights(broker.invitation) : "–",
    fleetNote(broker),
  ];
  texts.forEach((text, column) => setText(row.children[column], text));
  row.children[0].setAttribute("title", broker.id);
  for (const column of [0, 2]) row.children[column].classList.toggle("bad", needsAttention(broker));
  row.children[3].classList.toggle("bad", broker.health === "degraded");
  row.children[8].classList.toggle("bad", broker.standing === "expiring" || broker.standing === "expired");
}

/**
 * @param {Fleet} fleet
 * @returns {string}
 */
function fleetSummary({ online, asleep, overdue, expiring, expired, revoked, refused, brokers }) {
  const standings = Object.entries({ expiring, expired, revoked, refused }).filter(([, count]) => count);
  const counts = standings.map(([name, count]) => `${number(count ?? 0)} ${name}`);
  return [
    `${number(online)} online, ${number(asleep)} asleep, ${number(overdue)} overdue.`,
    counts.length ? `Of these, ${counts.join(", ")}.` : "",
    online + asleep + overdue > brokers.length ? "Run “enroute fleet list” to see them all." : "",
  ].filter(Boolean).join(" ");
}

/**
 * @param {Fleet | undefined} fleet
 * @returns {void}
 */
function showFleet(fleet) {
  // The map already shows a network that has only reachable core brokers.
  byId("fleet").hidden = !fleet?.brokers.some((broker) => broker.hub || broker.state !== "online");
  byId("to-fleet").hidden = byId("fleet").hidden;
  if (!fleet) return;
  setText(byId("fleet-summary"), fleetSummary(fleet));
  const brokers = [...fleet.brokers].sort((a, b) => fleetRank(a) - fleetRank(b) || NAME_ORDER.compare(a.name, b.name));
  const body = byId("fleet-rows");
  while (body.children.length > brokers.length) body.lastElementChild?.remove();
  while (body.children.length < brokers.length) {
    body.append(html("tr", {}, FLEET_CELLS.map((name) => html("td", { class: name }))));
  }
  brokers.forEach((broker, index) => fillFleetRow(body.children[index], broker));
}
