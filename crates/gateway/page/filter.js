// A filter is explained while it is typed, and tried on live events: one stroke for each event that a part of it matches.

const EXAMPLES = [
  ["late flights to San Francisco", "kind = 'flight' AND dest = 'SFO' AND dep_delay >= 60"],
  ["gusts", "kind = 'weather' AND wind_gust > 30"],
  ["two carriers", "carrier IN ('AA', 'UA') AND NOT dest PREFIX 'S'"],
];
const TRIED_EVENTS = 50;
const TRIED_SECONDS = 10;
/** So many brokers are not asked for everything. */
const LARGE_NETWORK = 10;
/** Characters of a filter, of which an address has room for many. */
const LONG_FILTER = 200;
/** The broker takes 100 filters at once. */
const MOST_PARTS = 98;
const QUERY_BYTES = 50000;
/** Every event passes this condition, by which a trace recognises the subscriptions of a test. */
const TEST_MARK = "enroute.dashboard IS NULL";

/** What the broker says of the filter that is typed; none if it is wrong. */
let explained = null;
/** Ends the present try. */
let trying = null;
/** Whether the broker has failed to say anything of that filter. */
let isUnanswered = false;
/** The event that the page shows as an example. */
let example = null;

function showFilter(text) {
  byId("filter").value = text;
  return explainFilter();
}

async function explainFilter() {
  trying?.abort();
  isUnanswered = false;
  const text = byId("filter").value;
  const answer = await ask("v1/explain?" + new URLSearchParams({ filter: text })).catch((problem) => problem);
  if (text !== byId("filter").value) return;
  explained =
    answer.canonical == null ? null : { ...answer, parts: (answer.all_of ?? answer.any_of).slice(0, MOST_PARTS) };
  isUnanswered = !explained && (answer.status ?? 500) >= 500;
  byId("try").disabled = !explained;
  byId("filter-says").replaceChildren(...(explained ? warningsOf(explained) : problemOf(answer, text)));
  showComb([]);
}

const warningsOf = ({ warnings }) => warnings.map((warning) => html("p", { class: "small" }, warning.message));

/** The span of a problem counts bytes. */
function problemOf({ detail, hint, span }, text) {
  const bytes = new TextEncoder().encode(text);
  const piece = (from, to) => new TextDecoder().decode(bytes.slice(from, to));
  const [from, to] = span ?? [];
  const place = span && html("code", {}, piece(0, from), html("mark", {}, piece(from, to) || "\u2007"), piece(to));
  return [html("p", { class: "bad" }, detail), hint && html("p", { class: "small" }, hint), place].filter(Boolean);
}

/** What is tried: all events, or of a large network those that come here anyway, and those that match. */
function triedFilter() {
  const { brokers, broker } = network;
  if (brokers.size < LARGE_NETWORK && !broker.uplink) return "TRUE";
  const here = broker.roots.map((root) => root.filter).filter((filter) => filter.length < LONG_FILTER);
  return [explained.canonical, ...here].map((filter) => `(${filter})`).join(" OR ");
}

/** Subscribes to what is tried, the filter and each of its parts, in this order: each event says which of these match. */
async function tryFilter() {
  trying?.abort();
  const turn = (trying = new AbortController());
  const tried = triedFilter();
  // Each part repeats what is tried, and all must fit into an address.
  explained.parts.splice(Math.max(1, QUERY_BYTES / (encodeURIComponent(tried).length + 200) - 2));
  const filters = [tried, explained.canonical, ...explained.parts.map((part) => `(${tried}) AND (${part})`)];
  const query = new URLSearchParams(filters.map((filter) => ["filter", `${TEST_MARK} AND (${filter})`]));
  const events = [];
  const say = (words) => !turn.signal.aborted && setText(byId("tried"), words);
  say("Waiting for events");
  try {
    await readLines(`v1/events?attributes&count=${TRIED_EVENTS}&${query}`, TRIED_SECONDS, turn.signal, (line) => {
      const { subscriptions, times = [] } = JSON.parse(line);
      const text = membersOf(line).get("attributes");
      if (!text || turn.signal.aborted) return;
      events.push({ text, times, matching: new Set(subscriptions.map(Number)) });
      say(counted(events.length, "event"));
      showComb(events);
    });
  } catch (failure) {
    return say(sentencesOf(failure));
  }
  say(events.length ? `Tested on ${counted(events.length, "event")}` : "No event arrived within ten seconds.");
}

function showComb(events) {
  const { parts = [], all_of, any_of } = explained ?? {};
  const rows = parts.map((part, index) => ({ title: verbatim(part), filter: index + 3 }));
  const more = (all_of ?? any_of ?? []).length - parts.length;
  const title = `${all_of ? "all" : "any"} of these${more ? ` and ${number(more)} more` : ""}`;
  if (parts.length !== 1 && explained) rows.push({ title, filter: 2, isWhole: true });
  byId("comb").replaceChildren(...rows.map((row) => combRow(row, events)));
  byId("example").hidden = !events.length;
  if (events.length) showExample(events);
  if (!events.length) setText(byId("tried"), "");
}

function combRow({ title, filter, isWhole }, events) {
  const matching = events.map((event) => event.matching.has(filter));
  const strokes = matching.map((matches, place) => (matches ? `M${place + 0.5} 1V17` : "")).join("");
  const shape = { viewBox: `0 0 ${TRIED_EVENTS} 18`, preserveAspectRatio: "none", "aria-hidden": true };
  const comb = svg(
    "svg",
    shape,
    svg("path", { class: "base", d: `M0 9H${TRIED_EVENTS}` }),
    svg("path", { d: strokes }),
  );
  const count = events.length ? `${matching.filter(Boolean).length} of ${events.length}` : "";
  return html("li", { class: isWhole && "whole" }, html("span", {}, title), comb, html("span", {}, count));
}

/** The latest event that matches, or else the one that comes closest. */
function showExample(events) {
  const score = (event) => event.matching.size + (event.matching.has(2) ? 100 : 0);
  const best = events.reduce((best, event) => (score(event) >= score(best) ? event : best));
  const failing = explained.parts.filter((_, index) => !best.matching.has(index + 3));
  const fails = failing.length ? failing.map((part, index) => [index ? ", " : "", verbatim(part)]) : "an unlisted part";
  const words = best.matching.has(2) ? "Latest matching event" : ["No event matches. The closest one fails: ", fails];
  const mentioned = (name) => explained.mentioned.includes(name) || explained.mentioned.includes(name + "[]");
  const attributes = [...membersOf(best.text)].sort(([a], [b]) => mentioned(b) - mentioned(a));
  const list = attributes.map(([name, value], index) => [
    index ? ", " : "",
    html(mentioned(name) ? "b" : "span", {}, html("bdi", {}, name), " ", verbatim(value)),
  ]);
  example = best;
  byId("example-text").replaceChildren(html("p", { class: "soft small" }, words), html("p", { class: "event" }, list));
}
