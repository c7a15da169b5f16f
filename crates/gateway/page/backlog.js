// The backlogs, on the first screen.

/**
 * @typedef {object} Backlogs The members of the status that describe backlogs.
 * @property {{ durable_subscriptions: number, durable_waiting: number, durable_dead_letters: number,
 *   durable: (DurableRow & { oldest_seconds?: number })[] }} [extension]
 * @property {{ backlog: number }} [mqtt]
 */

/** The most durable subscriptions in a status. */
const LISTED_DURABLE = 1000;

/** @type {(value: number) => [string, string]} */
const eventCount = (value) => [number(value), value === 1 ? "event" : "events"];

const backlogCards = {
  total: new ResourceCard("backlog", "Backlog", eventCount, "backlogs"),
  oldest: new ResourceCard("oldest", "Oldest waiting event", (age) => [duration(age), ""], "backlogs"),
  deadLetters: new ResourceCard("dead-letters", "Dead letters", eventCount, "backlogs"),
  mqtt: new ResourceCard("mqtt-backlog", "MQTT backlog", eventCount, "backlogs"),
};

/**
 * @param {Backlogs} status
 * @returns {boolean}
 */
function isDurableListCut({ extension }) {
  return extension?.durable.length === LISTED_DURABLE && extension.durable_subscriptions > LISTED_DURABLE;
}

/**
 * @param {Backlogs} status
 * @returns {void}
 */
function showBacklogs({ extension, mqtt }) {
  const rows = extension?.durable ?? [];
  byId("backlogs").hidden = !rows.length && !mqtt;
  byId("to-durable").hidden = !rows.length;
  /** @type {(card: ResourceCard, values: number[], figure: number, words: string, isAlarming?: boolean) => void} */
  const show = (card, values, figure, words, isAlarming) => {
    const most = Math.max(...values);
    // A restricted user gets the totals, but only its own rows.
    const place = most > 0 ? `${words} ${rows[values.indexOf(most)].name}` : "in subscriptions that are not listed";
    card.show(rows.length ? figure : null, figure ? place : "none", isAlarming && most > 0);
  };
  const ages = rows.map((row) => row.oldest_seconds ?? 0);
  const deadLetters = rows.map((row) => row.dead_letters ?? 0);
  const allDeadLetters = extension?.durable_dead_letters ?? 0;
  show(backlogCards.total, rows.map((row) => row.waiting), extension?.durable_waiting ?? 0, "most in");
  show(backlogCards.oldest, ages, Math.max(...ages), isDurableListCut({ extension }) ? "among those listed, in" : "in");
  show(backlogCards.deadLetters, deadLetters, allDeadLetters, "most in", allDeadLetters > 0);
  backlogCards.mqtt.show(mqtt?.backlog, "in all sessions");
}
