// The broker's CPU, memory and disk, each with the last two minutes as a curve.

/**
 * @typedef {object} Resources The member `resources` of the status.
 * @property {number | null} cpu_time_us
 * @property {number | null} memory_bytes
 * @property {Record<string, number | null> | null} [memory] The limits, and the bytes of each owner.
 * @property {{ log_bytes: number, available_bytes: number, size_bytes: number } | null} disk
 */

/** The free space is highlighted below this share of the file system. */
const LOW_DISK_SHARE = 0.1;
/** The memory is highlighted from this share of its limit. */
const HIGH_MEMORY_SHARE = 0.8;
/** The owners of memory, by their fields in the status. */
const MEMORY_OWNERS = {
  input_bytes: "input",
  client_queue_bytes: "client queues",
  reader_bytes: "readers",
  connection_bytes: "connections",
  link_queue_bytes: "link queues",
  retained_bytes: "retained",
  session_bytes: "sessions",
  filter_set_bytes: "filter sets",
  table_bytes: "tables",
  durable_cache_bytes: "durable cache",
  live_query_bytes: "live queries",
  idempotency_key_bytes: "idempotency keys",
  replication_bytes: "replication",
};

/**
 * Formats a number of bytes in a binary unit.
 * @param {number} bytes
 * @returns {[string, string]} The number and the unit.
 */
function byteSize(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(bytes, 1)) / 10));
  return [rate(bytes / 1024 ** power), units[power]];
}

/** One figure and its history. The card is hidden while the broker does not measure the figure. */
class ResourceCard {
  #note = html("p", { class: "soft small" });
  #figure = html("span");
  #unit = html("small");
  #curve = newCurve();
  #peak = html("p", { class: "ends" });
  #key;
  #format;
  #card;

  /**
   * @param {string} id
   * @param {string} title
   * @param {(value: number) => [string, string]} format
   * @param {string} [section]
   */
  constructor(id, title, format, section = "resources") {
    this.#key = id;
    this.#format = format;
    const figure = html("p", { class: "figure" }, this.#figure, " ", this.#unit);
    this.#card = html("div", { id }, html("h3", {}, title), this.#note, figure, this.#curve, this.#peak);
    byId(section).append(this.#card);
  }

  /**
   * @param {number | null | undefined} value
   * @param {string} note
   * @param {boolean} [isAlarming]
   * @returns {void}
   */
  show(value, note, isAlarming = false) {
    this.#card.hidden = value == null;
    if (value == null) return;
    remember(this.#key, value);
    const [figure, unit] = this.#format(value);
    setText(this.#note, note);
    setText(this.#figure, figure);
    setText(this.#unit, unit);
    const peak = drawCurve(this.#curve, history(this.#key));
    setText(this.#peak, `peak ${this.#format(Math.max(peak, value)).join(" ")}`);
    this.#card.classList.toggle("losing", isAlarming);
  }
}

const resourceCards = {
  cpu: new ResourceCard("cpu", "CPU", (percent) => [rate(percent), "%"]),
  memory: new ResourceCard("memory", "Memory", byteSize),
  log: new ResourceCard("log-size", "Log", byteSize),
  disk: new ResourceCard("disk", "Free disk space", byteSize),
};

/**
 * Describes the owners that hold at least 1 MiB, beginning with the largest.
 * @param {Resources} resources
 * @returns {string[]}
 */
function memoryOwners({ memory }) {
  return Object.entries(MEMORY_OWNERS)
    .map(([field, name]) => ({ name, bytes: memory?.[field] ?? 0 }))
    .filter(({ bytes }) => bytes >= 2 ** 20)
    .sort((one, other) => other.bytes - one.bytes)
    .map(({ name, bytes }) => `${name} ${byteSize(bytes).join(" ")}`);
}

/**
 * @param {Resources | null | undefined} resources
 * @param {number} now
 * @returns {void}
 */
function showResources(resources, now) {
  byId("resources").hidden = !resources;
  if (!resources) return;
  const { cpu_time_us: cpuTime, disk } = resources;
  const memory = resources.memory?.own_bytes ?? resources.memory_bytes;
  resourceCards.cpu.show(cpuTime == null ? null : perSecond("cpu", cpuTime, now) / 10_000, "100 % is one core");
  const limit = resources.memory?.limit_bytes ?? resources.memory?.container_limit_bytes;
  const resident = limit ? `resident, of ${byteSize(limit).join(" ")}` : "resident";
  const note = [resident, ...memoryOwners(resources)].join("; ");
  resourceCards.memory.show(memory, note, limit != null && (memory ?? 0) >= HIGH_MEMORY_SHARE * limit);
  resourceCards.log.show(disk?.log_bytes, "including reserved space");
  const isLow = disk != null && disk.available_bytes < LOW_DISK_SHARE * disk.size_bytes;
  resourceCards.disk.show(disk?.available_bytes, `of ${byteSize(disk?.size_bytes ?? 0).join(" ")}`, isLow);
}
