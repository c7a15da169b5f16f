// How many subscriptions become few filters that others are told.

const ROW = 50;

const durableCount = () => network.status.extension?.durable_subscriptions ?? network.broker.durable.subscriptions.length;

function showCovering() {
  const { forest_roots, announced, merging, leaves, roots: all = [] } = network.broker;
  // A second subscription to an internal filter is a user's.
  const roots = all.filter((root) => root.subscriptions > 1 || !isHiddenFilter(root.filter));
  const subscriptions = network.broker.subscriptions + durableCount();
  const plural = (count, noun) => noun + (count === 1 ? "" : "s");
  showCounts(
    [
      [subscriptions, plural(subscriptions, "subscription") + (leaves.length ? ", plus those of leaves" : "")],
      merging && [forest_roots, plural(forest_roots, "filter") + " before merging"],
      [announced, plural(announced, "filter") + " announced to other brokers"],
    ].filter(Boolean),
  );
  // The rows are filters, not subscriptions: a subscription with OR has clauses under several of them.
  const rest = (merging ? forest_roots : announced) - all.length;
  const box = byId("covering");
  const shown = JSON.stringify([roots, rest, hidesInternals()]);
  box.hidden = !roots.length;
  if (!roots.length || box.dataset.shown === shown) return;
  box.dataset.shown = shown;
  const rows = roots.map(({ filter, subscriptions: clauses, example }) => [
    clauses,
    html("code", { title: filter }, filter),
    standsFor(clauses, example),
  ]);
  if (rest > 0)
    rows.push([rest, html("span", {}, counted(rest, "more filter")), "of other subscriptions, queue groups, leaves or Enroute itself"]);
  drawStreams(
    box.firstElementChild,
    rows.map(([count]) => count),
  );
  box.lastElementChild.replaceChildren(
    ...rows.map(([, filter, words]) =>
      html("li", {}, filter, html("span", { class: "soft small", title: words }, words)),
    ),
  );
}

function showCounts(counts) {
  const box = byId("covering-counts");
  if (box.children.length !== counts.length)
    box.replaceChildren(
      ...counts.flatMap((_, index) => [index ? "→" : null, html("span", {}, html("b"), html("span"))]).filter(Boolean),
    );
  counts.forEach(([count, words], index) => {
    setText(box.children[index].firstChild, number(count));
    setText(box.children[index].lastChild, words);
  });
}

function standsFor(clauses, example) {
  if (clauses === 1) return "covers no other clause";
  return `covers ${counted(clauses - 1, "other clause")}` + (example && !isHiddenFilter(example) ? `, such as ${example}` : "");
}

/** From the left edge, shared by the counts, a stream to each row. */
function drawStreams(picture, counts) {
  const height = counts.length * ROW;
  const total = counts.reduce((sum, count) => sum + count, 0);
  setAttribute(picture, "viewBox", `0 0 100 ${height}`);
  setAttribute(picture, "height", height);
  let top = 0;
  picture.replaceChildren(
    ...counts.map((count, index) => {
      const bottom = top + (count / total) * height;
      const end = index * ROW + 15;
      const d = `M0 ${top}C55 ${top} 50 ${end - 2} 100 ${end - 2}V${end + 2}C50 ${end + 2} 55 ${bottom} 0 ${bottom}Z`;
      top = bottom;
      return svg("path", { d });
    }),
  );
}
