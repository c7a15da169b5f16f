// Shows two live queries. The broker keeps the latest event of each flight and airport, and sends only the changes.

/** @typedef {Record<string, unknown>} Row */
/**
 * @typedef {{ rows: Map<unknown, Row>, isReady: boolean, counts: Record<string, number>, source: EventSource }} Result
 */

const BROKER = new URLSearchParams(location.search).get("broker") ?? "http://127.0.0.1:7480";
const AIRPORTS = { EWR: "Newark", JFK: "Kennedy", LGA: "LaGuardia" };
/** The delay in minutes at which a bar is full, and the one from which it is red. */
const [FULL_DELAY, SEVERE_DELAY] = [300, 120];

const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const form = /** @type {HTMLFormElement} */ (byId("query"));

/**
 * Keeps the result of a live query up to date. The browser reconnects by itself.
 * @param {Record<string, string>} parameters
 * @returns {Result}
 */
function watch(parameters) {
  const source = new EventSource(`${BROKER}/v1/live?${new URLSearchParams(parameters)}`);
  /** @type {Result} */
  const result = { rows: new Map(), isReady: false, counts: {}, source };
  /** @type {(name: string, apply: (change: { key: unknown, attributes: Row }) => unknown) => void} */
  const on = (name, apply) => {
    source.addEventListener(name, ({ data }) => {
      apply(JSON.parse(data ?? "{}"));
      result.counts[name] = (result.counts[name] ?? 0) + 1;
      scheduleRender();
    });
  };
  on("reset", () => result.rows.clear());
  on("enter", ({ key, attributes }) => result.rows.set(key, attributes));
  on("update", ({ key, attributes }) => result.rows.set(key, attributes));
  on("leave", ({ key }) => result.rows.delete(key));
  on("ready", () => (result.isReady = true));
  on("stale", () => (result.isReady = false));
  on("error", () => (result.isReady = false));
  return result;
}

/** @returns {Result} */
function watchFlights() {
  const choices = new FormData(form);
  const origin = String(choices.get("origin"));
  // The user's choices are parameters, and never part of the filter's text.
  return watch({
    table: "flights",
    where: `state = 'waiting' AND delay >= :least${origin ? " AND origin = :origin" : ""}`,
    ":least:": String(choices.get("least")),
    ...(origin && { ":origin": origin }),
  });
}

/**
 * Creates an element. Strings become text nodes, so an event cannot inject markup.
 * @type {(tag: string, className: string, ...children: (Node | string)[]) => HTMLElement}
 */
function element(tag, className, ...children) {
  const created = Object.assign(document.createElement(tag), { className });
  created.append(...children);
  return created;
}

/** @type {(row: Row) => HTMLElement} */
function flightRow({ due, flight, origin, dest, delay }) {
  const minutes = Number(delay);
  const bar = element("div", "");
  bar.style.width = `${100 * Math.min(1, minutes / FULL_DELAY)}%`;
  const hours = minutes >= 60 ? `${Math.floor(minutes / 60)} h ` : "";
  return element(
    "tr",
    minutes >= SEVERE_DELAY ? "severe" : "",
    element("td", "soft", String(due ?? "").slice(11)),
    element("td", "flight", String(flight)),
    element("td", "", String(origin ?? "")),
    element("td", "", String(dest ?? "")),
    element("td", "delay", `${hours}${String(minutes % 60).padStart(2, "0")} min`),
    element("td", "bar", bar),
  );
}

/** @type {(code: string, name: string, late: Row[]) => HTMLElement} */
function airportCard(code, name, late) {
  const { temp, wind, visibility } = airports.rows.get(code) ?? {};
  const weather = [
    typeof temp === "number" && `${Math.round(temp)} °F`,
    typeof wind === "number" && `wind ${Math.round(wind)} mph`,
    typeof visibility === "number" && `visibility ${visibility} mi`,
  ];
  const isChosen = ["", code].includes(String(new FormData(form).get("origin")));
  const count = late.filter((row) => row["origin"] === code).length;
  return element(
    "li",
    isChosen ? "" : "unchosen",
    element("h2", "", name, element("span", "soft", ` ${code}`)),
    element("p", "count", ...(isChosen ? [String(count), element("small", "soft", " late")] : [])),
    element("p", "weather soft", weather.filter(Boolean).join(" · ") || "no weather report"),
  );
}

/** @returns {void} */
function render() {
  const late = [...flights.rows.values()];
  late.sort((a, b) => Number(b["delay"]) - Number(a["delay"]) || (String(a["flight"]) < String(b["flight"]) ? -1 : 1));
  byId("flights").replaceChildren(...late.map(flightRow));
  byId("airports").replaceChildren(...Object.entries(AIRPORTS).map(([code, name]) => airportCard(code, name, late)));
  byId("empty").hidden = late.length > 0 || !flights.isReady;

  const { enter = 0, update = 0, leave = 0 } = flights.counts;
  byId("changes").textContent = `${enter} entered · ${update} updated · ${leave} left`;
  const time = [...airports.rows.values()].map((row) => String(row["time"])).sort().at(-1);
  const date = new Date(time ?? "").toLocaleDateString("en-GB", { dateStyle: "full" });
  byId("date").textContent = time ? `, ${date.replace(",", "")}` : "";
  byId("clock").textContent = time?.slice(11) ?? "--:--";

  let status = flights.isReady ? "Live" : "Waiting for the broker";
  // A browser does not reconnect after an error response.
  if (flights.source.readyState === EventSource.CLOSED) status = "The broker refused: check its origins, and reload";
  // A screen reader would repeat a status that is written again.
  if (byId("status").textContent !== status) byId("status").textContent = status;
  document.body.classList.toggle("stale", !flights.isReady);
}

let frame = 0;

/** @returns {void} */
function scheduleRender() {
  cancelAnimationFrame(frame);
  frame = requestAnimationFrame(render);
}

const airports = watch({ table: "airports" });
let flights = watchFlights();
form.addEventListener("change", () => {
  flights.source.close();
  flights = watchFlights();
});
render();
