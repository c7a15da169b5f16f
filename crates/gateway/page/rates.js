// Events a second, with two minutes of each as a curve and as a table.

const RATES = {
  published: ["Published", "by local clients"],
  delivered: ["Delivered", "to local clients"],
  forwarded: ["Forwarded", "to other brokers"],
  lost: ["Dropped", "by this broker"],
};
const cards = new Map();

function showRates() {
  for (const name of Object.keys(RATES)) {
    if (!cards.has(name)) cards.set(name, newRateCard(name));
    const { card, figure, curve, since, most } = cards.get(name);
    setText(figure, rate(network.rates[name]));
    const highest = drawCurve(curve, history(name));
    const seconds = history(name).length;
    setText(since, seconds < SPAN ? `last ${seconds} s` : "last 2 min");
    setText(most, highest ? `peak ${rate(highest)}` : "none");
    card.className = name === "lost" && highest ? "losing" : "";
  }
  if (byId("rates-table").open) showRatesTable();
}

function newRateCard(name) {
  const [title, meaning] = RATES[name];
  const [figure, since, most, curve] = [html("span"), html("span"), html("span"), newCurve()];
  const card = html(
    "div",
    {},
    html("h3", {}, title),
    html("p", { class: "soft small" }, meaning),
    html("p", { class: "figure" }, figure, html("small", {}, "/s")),
    curve,
    html("p", { class: "ends" }, since, most),
  );
  byId("rates").append(card);
  return { card, figure, curve, since, most };
}

function showRatesTable() {
  const names = Object.keys(RATES);
  const head = html(
    "tr",
    {},
    html("th", {}, "Seconds ago"),
    names.map((name) => html("th", { class: "number" }, RATES[name][0] + "/s")),
  );
  const rows = [0, 10, 20, 30, 45, 60, 80, 100]
    .filter((ago) => ago < history("published").length)
    .map((ago) =>
      html(
        "tr",
        {},
        html("td", {}, ago),
        names.map((name) => html("td", { class: "number" }, rate(history(name).at(-1 - ago)))),
      ),
    );
  byId("rates-table").lastElementChild.replaceChildren(html("table", {}, head, rows));
}
