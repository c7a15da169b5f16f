// The panel in which an administrator peeks at a durable subscription's backlog and redelivers its dead letters.

/**
 * @typedef {{ name: string, waiting: number, dead_letters?: number }} DurableRow
 * @typedef {{ id: string, age_ms: number, payload?: string, payload_base64?: string }} PeekedEvent
 */

const PEEKED_EVENTS = 20;
/** Longer events are collapsed to this many characters. */
const EVENT_PREVIEW_LENGTH = 600;

/**
 * @param {string} text
 * @returns {HTMLElement}
 */
function collapsedText(text) {
  if (text.length <= EVENT_PREVIEW_LENGTH) return html("div", {}, verbatim(text));
  const preview = html("summary", {}, verbatim(text.slice(0, EVENT_PREVIEW_LENGTH) + "…"));
  return html("details", {}, preview, verbatim(text));
}

/**
 * @param {string} json
 * @returns {HTMLElement}
 */
function peekedEventItem(json) {
  const event = /** @type {PeekedEvent} */ (JSON.parse(json));
  const payload = event.payload_base64 ? `payload in Base64: ${event.payload_base64}` : `payload: ${event.payload}`;
  return html(
    "li",
    {},
    html("p", { class: "soft small" }, `${event.id}, published ${duration(Math.floor(event.age_ms / 1000))} ago`),
    collapsedText(membersOf(json).get("document") ?? ""),
    event.payload || event.payload_base64 ? collapsedText(payload) : null,
  );
}

class DurablePanel {
  /** @type {string | null} The name of the subscription that the panel shows. */
  #name = null;
  /** @type {DurableRow[]} */
  #rows = [];
  /** Numbers the requests, so that a late response does not replace a newer one. */
  #requestNumber = 0;

  constructor() {
    byId("durable-peek").addEventListener("click", () => void this.#peek());
    byId("durable-close").addEventListener("click", () => this.close());
    byId("durable-redeliver").addEventListener("click", () => this.#askForConfirmation(true));
    byId("durable-cancel").addEventListener("click", () => this.#askForConfirmation(false));
    byId("durable-confirm").addEventListener("click", () => void this.#redeliver());
  }

  /**
   * @param {string} name
   * @returns {void}
   */
  open(name) {
    this.close();
    this.#name = name;
    setText(byId("durable-name"), name);
    this.update(this.#rows);
    byId("durable-name").focus();
    void this.#peek();
  }

  /** @returns {void} */
  close() {
    this.#name = null;
    this.#requestNumber += 1;
    byId("durable").hidden = true;
    byId("durable-question").hidden = true;
    for (const id of ["durable-events", "durable-caption", "durable-result", "durable-error"]) {
      byId(id).replaceChildren();
    }
  }

  /**
   * Updates the counts from the latest status. The events stay, because the user may be reading them.
   * @param {DurableRow[]} rows
   * @returns {void}
   */
  update(rows) {
    this.#rows = rows;
    if (this.#name === null) return;
    const row = rows.find((candidate) => candidate.name === this.#name);
    const deadLetters = row?.dead_letters ?? 0;
    byId("durable").hidden = false;
    byId("durable-redeliver").hidden = deadLetters === 0;
    setText(byId("durable-redeliver"), `Redeliver ${counted(deadLetters, "dead letter")}`);
  }

  /**
   * @param {boolean} isAsking
   * @returns {void}
   */
  #askForConfirmation(isAsking) {
    byId("durable-question").hidden = !isAsking;
    byId(isAsking ? "durable-cancel" : "durable-name").focus();
  }

  /** @returns {Promise<void>} */
  async #peek() {
    const path = `events?document&count=${PEEKED_EVENTS}`;
    const response = await this.#call("GET", path);
    if (!response) return;
    const events = elementsOf(membersOf(response).get("events") ?? "[]");
    const { length } = events;
    const oldest = length === 1 ? "oldest unacknowledged event" : `${length} oldest unacknowledged events`;
    setText(byId("durable-caption"), `${length ? "The " + oldest : "The backlog was empty"} at ${clock(Date.now())}.`);
    byId("durable-events").replaceChildren(...events.map(peekedEventItem));
  }

  /** @returns {Promise<void>} */
  async #redeliver() {
    this.#askForConfirmation(false);
    const response = await this.#call("POST", "redeliver");
    if (!response) return;
    const { redelivered } = /** @type {{ redelivered: number }} */ (JSON.parse(response));
    setText(byId("durable-result"), `Returned ${counted(redelivered, "dead letter")} to the backlog.`);
    await this.#peek();
  }

  /**
   * Sends a request about the subscription. Resolves to null if the request failed or a newer one has been sent.
   * @param {"GET" | "POST"} method
   * @param {string} action
   * @returns {Promise<string | null>}
   */
  async #call(method, action) {
    const requestNumber = ++this.#requestNumber;
    setText(byId("durable-error"), "");
    try {
      // A browser would take such a name for a step in the path, even if it is escaped.
      if (this.#name === "." || this.#name === "..") {
        throw { detail: "a URL cannot have this name", hint: "use the command line" };
      }
      const text = await request(`v1/durable/${encodeURIComponent(this.#name ?? "")}/${action}`, { method });
      return requestNumber === this.#requestNumber ? text : null;
    } catch (error) {
      const message = sentencesOf(/** @type {Failure} */ (error));
      if (requestNumber === this.#requestNumber) setText(byId("durable-error"), message);
      return null;
    }
  }
}

const durablePanel = new DurablePanel();
