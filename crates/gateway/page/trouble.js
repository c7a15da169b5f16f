// The problems that the broker reports, each with its remedy. A line stays for a minute after its problem has ended.

const SHOWN_AFTERWARDS = 60000;

const troubles = new Map();
/** Those refused before somebody looked. */
let knownRefusals = null;

/** Each trouble has a key, what is wrong, and what to do. A notice does not make the broker degraded. */
function findTroubles() {
  const problems = (network.status.health?.problems ?? []).map(({ kind, cause, remedy }) => ({
    label: kind,
    what: cause,
    remedy: "Remedy: " + remedy,
  }));
  assignKeys(problems);
  return [...problems, ...ofRefusals()];
}

/**
 * Gives each problem the key of its line. A cause names its subject before the figures and errors that change, so a
 * problem continues the line of its kind that begins most like it.
 * @param {{ label: string, what: string, key?: unknown }[]} problems
 * @returns {void}
 */
function assignKeys(problems) {
  const sharedLength = (one, other) => (one + "\0").split("").findIndex((unit, at) => unit !== other[at]);
  const pairs = problems.flatMap((problem) =>
    [...troubles]
      .filter(([, trouble]) => trouble.label === problem.label)
      .map(([key, { what }]) => ({ problem, key, shared: sharedLength(what, problem.what) })),
  );
  const taken = new Set();
  for (const { problem, key } of pairs.sort((a, b) => b.shared - a.shared)) {
    if (problem.key || taken.has(key)) continue;
    problem.key = key;
    taken.add(key);
  }
  for (const problem of problems) problem.key ??= Symbol();
}

function ofRefusals() {
  const refused = network.status.refused.map(({ peer_id, reason }) => ({
    key: `refused ${peer_id} ${reason}`,
    peer_id,
    reason,
  }));
  knownRefusals ??= new Set(refused.map((one) => one.key));
  return refused
    .filter((one) => !knownRefusals.has(one.key))
    .map(({ key, peer_id, reason }) => ({
      key,
      label: "notice",
      what: "a connection was refused: " + reason,
      remedy: `The peer id is ${peer_id}. To admit it, check its invitation, "allow" and the access rules.`,
    }));
}

function showTroubles(now) {
  for (const found of findTroubles()) noteTrouble(found, now);
  for (const [key, trouble] of troubles) {
    if (trouble.last !== now) endTrouble(key, trouble, now);
  }
  const open = network.status.health?.problems.length;
  byId("troubles").hidden = ![...troubles.values()].some((trouble) => trouble.line);
  document.title = `${open ? `(${open}) ` : ""}${nameOf(network.id)} – Enroute`;
}

function noteTrouble({ key, label, what, remedy }, now) {
  const trouble = troubles.get(key) ?? {};
  troubles.set(key, trouble);
  Object.assign(trouble, { label, what, last: now });
  if (!trouble.line || trouble.over) {
    const line = newTroubleLine();
    trouble.line ? trouble.line.replaceWith(line) : byId("troubles").firstElementChild.append(line);
    if (label === "notice") line.className = "over";
    trouble.line = line;
    trouble.over = null;
  }
  const [title, kind, advice] = trouble.line.querySelectorAll("b, span, p + p");
  setText(title, what.charAt(0).toUpperCase() + what.slice(1));
  setText(kind, " " + label);
  setText(advice, remedy);
}

function newTroubleLine() {
  const words = html(
    "div",
    { role: "status" },
    html("p", {}, html("b"), html("span", { class: "soft small" })),
    html("p"),
  );
  return html("li", {}, icon("M10 2.5L18.5 17h-17zM10 8v4M10 14.6v.1"), words);
}

function endTrouble(key, trouble, now) {
  if (!trouble.over) {
    trouble.over = now;
    trouble.line.className = "over";
    trouble.line.firstElementChild.replaceWith(icon("M4 10.5l4 4 8-9"));
    setText(trouble.line.querySelector("span"), " resolved at " + clock(now));
    setText(trouble.line.querySelector("p + p"), "No action is needed.");
  }
  if (now - trouble.over > SHOWN_AFTERWARDS) {
    trouble.line.remove();
    troubles.delete(key);
  }
}

const icon = (d) => svg("svg", { viewBox: "0 0 20 20", "aria-hidden": true }, svg("path", { d }));
