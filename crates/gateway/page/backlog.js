// The backlogs, on the first screen.

/**
 * @typedef {object} Backlogs The members of the status that describe backlogs.
 * @property {{ durable_subscriptions: number, durable_waiting: number,
 *   durable: (DurableRow & { oldest_seconds?: number })[] }} [extension]
 * @property {{ backlog: number }} [mqtt]
 */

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
 * @returns {void}
 */
function showBacklogs({ extension, mqtt }) {
  const rows = extension?.durable ?? [];
  byId("backlogs").hidden = !rows.length && !mqtt;
  byId("to-durable").hidden = !rows.length;
  /** @type {(card: ResourceCard, values: number[], figure: number, words: string, isAlarming?: boolean) => void} */
  const show = (card, values, figure, words, isAlarming) => {
    const largest = rows[values.indexOf(Math.max(...values))];
    card.show(largest ? figure : null, figure ? `${words} ${largest?.name}` : "none", isAlarming);
  };
  const ages = rows.map((row) => row.oldest_seconds ?? 0);
  const deadLetters = rows.map((row) => row.dead_letters ?? 0);
  const allDeadLetters = deadLetters.reduce((sum, count) => sum + count, 0);
  show(backlogCards.total, rows.map((row) => row.waiting), extension?.durable_waiting ?? 0, "most in");
  show(backlogCards.oldest, ages, Math.max(...ages), "in");
  show(backlogCards.deadLetters, deadLetters, allDeadLetters, "most in", allDeadLetters > 0);
  backlogCards.mqtt.show(mqtt?.backlog, "in all sessions");
}
