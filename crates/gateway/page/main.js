// Asks the broker how it is once a second, while somebody looks, and shows it.

const SECOND = 1000;
const STATUS_SECONDS = 10;

const map = new NetworkMap(byId("map"));
let isPaused = false;
let shownAt = null;
/** Whether there is an earlier reading to compare with. */
let isMeasuring = false;
let shownShape = null;

async function look() {
  try {
    const isSeen = !document.hidden && !isPaused && byId("login").hidden;
    const onFailure = (failure) => showFailure(failure, shownAt);
    const status = isSeen && (await ask("status", { seconds: STATUS_SECONDS }).catch(onFailure));
    if (status) show(status, Date.now());
  } finally {
    setTimeout(look, SECOND);
  }
}

function show(status, now) {
  if (shownAt && now - shownAt > 5 * SECOND) beginAnew();
  if (!shownAt) showFilter(EXAMPLES[0][1]);
  else if (isUnanswered) explainFilter();
  network = readStatus(status, now);
  showBacklogs(status);
  showResources(status.resources, now);
  showReplicas(status.replicas);
  showRegions(status.extension?.regions);
  showFleet(status.extension?.fleet);
  shownAt = now;
  isMeasuring = true;
  chosen ??= network.id;
  byId("problem").hidden = true;
  byId("main").hidden = false;
  byId("main").classList.remove("stale");
  setText(byId("fresh"), isPaused ? `Paused at ${clock(shownAt)}` : "Live");
  showTroubles(now);
  showHeader();
  showRates();
  showMap();
  showChosen();
  showCovering();
  showTables();
  forgetOld(now);
}

function showHeader() {
  const { broker, brokers, leaves, status } = network;
  const gone = [...brokers.values()].filter((one) => !one.reachable).length;
  const kind = broker.uplink
    ? "Leaf broker"
    : brokers.size === 1
      ? `${status.replicas ? "Replicated" : "Standalone"} broker`
      : `Broker in a network of ${status.left_out ? "more than " : ""}${number(brokers.size)}`;
  const words = [
    kind,
    gone && `${number(gone)} unreachable`,
    leaves.size && "with " + counted(leaves.size, "leaf", "leaves"),
  ];
  setText(byId("name"), nameOf(network.id));
  setText(byId("about"), `${words.filter(Boolean).join(", ")}. Health: ${status.health?.state ?? "not reported"}.`);
}

/** The map is drawn anew only when it changes. */
function showMap() {
  const brokers = [...network.brokers.values()].map((one) => [
    one.id,
    one.reachable,
    one.interest > 0,
    one.parent,
    one.neighbours.length,
  ]);
  const leaves = [...network.sites.values()].map((leaf) => [leaf.id, leaf.interest > 0, leaf.state]);
  const shape = JSON.stringify([brokers, leaves, network.links.map((link) => [link.id, nameOf(link.id)])]);
  if (shape === shownShape) return map.update();
  shownShape = shape;
  findPlaces();
  byId("map").classList.toggle("few", network.brokers.size < 5 && leaves.length <= MANY_LEAVES);
  byId("main").classList.toggle("alone", brokers.length + leaves.length === 1 && !network.broker.uplink);
  map.draw();
  eventMap.draw(ways);
  setAttribute(
    byId("map"),
    "aria-label",
    `Map of ${counted(brokers.length, "broker")} and ${counted(leaves.length, "leaf broker")}`,
  );
  const names = [...network.brokers.keys(), ...network.sites.keys()].map(nameOf).sort();
  byId("names").replaceChildren(...names.map((value) => html("option", { value })));
}

/** Rates over a pause would say little. */
function beginAnew() {
  isMeasuring = false;
  readings.clear();
  histories.clear();
}

function listen() {
  const on = (id, event, act) => byId(id).addEventListener(event, act);
  let typing;
  on("filter", "input", () => {
    clearTimeout(typing);
    typing = setTimeout(explainFilter, 200);
  });
  on("try", "click", tryFilter);
  on("ask", "click", traceEvent);
  on("trace-example", "click", () => showEvent(example));
  on("internals", "change", () => {
    showChosen();
    showCovering();
    showTables();
    if (byId("goes").textContent) traceEvent();
  });
  on("pause", "click", () => {
    isPaused = !isPaused;
    setAttribute(byId("pause"), "aria-pressed", isPaused);
    setText(byId("fresh"), isPaused ? `Paused at ${clock(shownAt ?? Date.now())}` : "Connecting");
  });
  on("login", "submit", (event) => {
    event.preventDefault();
    signIn(byId("token").value.trim());
    byId("token").value = "";
  });
  on("find", "input", (event) => {
    const found = [...network.brokers.keys(), ...network.sites.keys()].find((id) => nameOf(id) === event.target.value);
    if (found) choose(found);
  });
  on("map", "click", (event) => {
    const id = map.at(event);
    if (id) choose(id);
  });
  on("map", "keydown", (event) => {
    const id = map.next(event.key);
    if (!id) return;
    event.preventDefault();
    choose(id);
  });
  on("rates-table", "toggle", () => network && showRates());
  new ResizeObserver(() => {
    if (!network || map.width === byId("map").clientWidth) return;
    map.draw();
    eventMap.draw(ways);
  }).observe(document.body);
}

showKey();
listen();
byId("filter-examples").append(
  "Examples: ",
  ...EXAMPLES.map(([title, text]) => html("button", { class: "link", click: () => showFilter(text) }, title)),
);
byId("event").value = '{"kind":"flight","carrier":"UA","dest":"SFO","dep_delay":75}';
resumeSignIn();
look();
