// The network as a picture. The tables have the same in words.

/** Names of brokers that are neither near nor chosen. */
const OTHER_NAMES = 24;
/** Above so many leaf brokers there is no room for their traffic. */
const MANY_LEAVES = 12;
/** On a map with more brokers, a curve would only cross other ones. */
const MOST_WITH_CURVES = 30;

class NetworkMap {
  /** With `routes`, lists of ids, it shows the ways of an event; else what is going on. */
  constructor(box) {
    this.box = box;
    this.lanes = html("div");
    this.picture = svg("svg", { "aria-hidden": true });
    this.points = new Map();
    this.ownLinks = [];
    box.append(this.lanes, this.picture);
  }

  /** Draws anew, when somebody comes or goes or is chosen. */
  draw(routes) {
    this.width = this.box.clientWidth;
    this.height = this.box.clientHeight;
    if (!this.width) return;
    this.routes = routes;
    this.labels = new Labels(this.width, this.height);
    this.lanes.replaceChildren();
    this.findPoints();
    const lines = [this.drawLinks(), routes ? this.drawRoutes() : this.drawOwnLinks(), routes ? null : this.drawWay()];
    const brokers = [...this.points.values()].map((point) => this.drawBroker(point));
    this.writeNames();
    if (!routes)
      this.ownLinks.forEach((link) => (link.text = link.length > 90 && this.labels.writeOnLine(link.from, link.to)));
    this.picture.replaceChildren(...lines.flat().filter(Boolean), ...brokers, ...this.labels.texts);
    this.update();
  }

  findPoints() {
    const count = network.brokers.size;
    const margin = count > 100 ? 16 : Math.min(86, this.width * 0.1);
    const size = count > 200 ? 2.2 : count > 30 ? 4.2 : 7;
    this.points.clear();
    for (const one of [...network.brokers.values(), ...network.sites.values()]) {
      const isSelf = one.id === network.id;
      const isLeaf = network.sites.has(one.id);
      const { angle, radius } = isSelf ? { angle: 0, radius: 0 } : places.get(one.id);
      const x = this.width / 2 + Math.cos(angle) * radius * (this.width / 2 - margin);
      const y = this.height / 2 + Math.sin(angle) * radius * (this.height / 2 - 26);
      const own = isSelf ? 10 : !isLeaf ? size : network.sites.size > NAMED_SITES ? 3 : 5.5;
      this.points.set(one.id, { one, id: one.id, x, y, size: own, isSelf, isLeaf, isCentral: isSelf || isLeaf });
      this.labels.take([x - own, y - own, x + own, y + own]);
    }
  }

  line(from, to) {
    const [a, b] = [this.points.get(from), this.points.get(to)];
    if (!a || !b) return "";
    const bend = this.bendOf(a, b);
    const place = ({ x, y }) => `${x.toFixed(1)} ${y.toFixed(1)}`;
    return `M${place(a)}${bend ? `Q${place(bend)} ` : "L"}${place(b)}`;
  }

  /** The control point of a curve around a third broker: a straight link through it would look like two links. */
  bendOf(first, second) {
    // Own links stay straight, because their traffic moves along a straight lane.
    if (first.isSelf || second.isSelf || this.points.size > MOST_WITH_CURVES) return null;
    const [a, b] = first.id < second.id ? [first, second] : [second, first];
    const length = Math.hypot(b.x - a.x, b.y - a.y);
    const [dx, dy] = [(b.x - a.x) / length, (b.y - a.y) / length];
    for (const point of this.points.values()) {
      const along = (point.x - a.x) * dx + (point.y - a.y) * dy;
      const aside = (point.y - a.y) * dx - (point.x - a.x) * dy;
      if (point === a || point === b || !(along > 0 && along < length && Math.abs(aside) < 18)) continue;
      const shift = aside > 0 ? -90 : 90;
      return { x: (a.x + b.x) / 2 - dy * shift, y: (a.y + b.y) / 2 + dx * shift };
    }
    return null;
  }

  /** The links between others: pale, and those darker that events from here take. */
  drawLinks() {
    let [far, near] = ["", ""];
    for (const { id, neighbours } of network.brokers.values()) {
      for (const other of neighbours.filter(
        (other) => id < other || !network.brokers.get(other)?.neighbours.includes(id),
      )) {
        if (parentOf(id) === other || parentOf(other) === id) near += this.line(id, other);
        else far += this.line(id, other);
      }
    }
    if (this.routes || network.sites.size > MANY_LEAVES)
      for (const id of network.leaves.keys()) far += this.line(network.id, id);
    const width = network.brokers.size > 200 ? 0.7 : 1.3;
    return [
      ["far", far],
      [this.routes ? "far" : "near", near],
    ].map(([kind, d]) => svg("path", { class: kind, d, "stroke-width": width }));
  }

  /** This broker's own links, as wide as their traffic. */
  drawOwnLinks() {
    const leaves = network.sites.size > MANY_LEAVES ? [] : [...network.leaves.values()];
    const drawn = [...network.links, ...leaves].filter((link) => this.points.has(link.id));
    this.ownLinks = drawn.map((link) => {
      const [from, to] = [this.points.get(network.id), this.points.get(link.id)];
      const line = svg("path", { class: "own", d: this.line(network.id, link.id) });
      return {
        id: link.id,
        from,
        to,
        line,
        length: Math.hypot(to.x - from.x, to.y - from.y),
        out: this.newLane(from, to),
        in: this.newLane(to, from),
      };
    });
    return this.ownLinks.map((link) => link.line);
  }

  /** Dots that go from one broker to another, on the right side of the line. The browser moves them without this script. */
  newLane(from, to) {
    const lane = html("div");
    const angle = Math.atan2(to.y - from.y, to.x - from.x);
    lane.style.left = `${from.x}px`;
    lane.style.top = `${from.y - 2}px`;
    lane.style.width = `${Math.max(0, Math.hypot(to.x - from.x, to.y - from.y) - 28)}px`;
    lane.style.transform = `rotate(${angle}rad) translate(14px, 2px)`;
    this.lanes.append(lane);
    return lane;
  }

  /** The way that an event takes from here to the chosen broker. */
  drawWay() {
    const path = pathTo(chosen);
    return (
      path.length > 1 &&
      svg("path", {
        class: "way",
        d: path
          .slice(1)
          .map((id, index) => this.line(path[index], id))
          .join(""),
      })
    );
  }

  drawRoutes() {
    const lines = this.routes.flatMap((path) => path.slice(1).map((id, index) => this.line(path[index], id)));
    return svg("path", { class: "route", d: [...new Set(lines)].join("") });
  }

  drawBroker({ one, x, y, size, isSelf, isLeaf }) {
    const wants = this.routes ? this.routes.some((path) => path.at(-1) === one.id) : one.interest > 0;
    const absent = one.state === "asleep" ? "broker asleep" : "broker gone";
    const kind = isSelf ? "broker self" : one.reachable === false ? absent : wants ? "broker wants" : "broker";
    const shape =
      kind === "broker gone"
        ? svg("path", { class: kind, d: `${circle(x, y, 7)}M${x - 3} ${y - 3}l6 6m0 -6l-6 6` })
        : isLeaf
          ? svg("rect", { class: kind, x: x - size, y: y - size, width: 2 * size, height: 2 * size })
          : svg("circle", { class: kind, cx: x, cy: y, r: size });
    const ring = one.id === chosen && !this.routes && svg("circle", { class: "ring", cx: x, cy: y, r: size + 4.5 });
    return svg("g", {}, shape, ring || null);
  }

  /** As many names as there is room for, the most important first. */
  writeNames() {
    const near = new Set(network.links.map((link) => link.id));
    const goals = new Set(this.routes?.map((path) => path.at(-1)));
    const rank = ({ id, one, isSelf, isLeaf }) =>
      [isSelf, id === chosen && !this.routes, goals.has(id), one.reachable === false, near.has(id), isLeaf].indexOf(
        true,
      ) + 1 || 7;
    const ranked = [...this.points.values()]
      .map((point) => ({ point, rank: rank(point) }))
      .sort((a, b) => a.rank - b.rank);
    const first = ranked.findIndex(({ rank }) => rank === 7);
    for (const { point, rank } of ranked.slice(0, first < 0 ? undefined : first + OTHER_NAMES)) {
      if (this.routes && rank > 4) break;
      if (rank === 6 && network.sites.size > NAMED_SITES) continue;
      const kind = point.one.reachable === false && point.one.state !== "asleep" ? "gone" : rank <= 2 ? "strong" : null;
      this.labels.write(point, nameOf(point.id), kind, rank <= 2 || (rank === 4 && !point.isLeaf));
    }
  }

  /** Shows the present traffic. */
  update() {
    if (this.routes) return;
    const links = new Map([...network.links, ...network.leaves.values()].map((link) => [link.id, link]));
    const flow = (rate) => `lane flow${[0, 5, 50, 500].filter((bound) => rate > bound).length}`;
    for (const { id, line, out, in: back, text } of this.ownLinks) {
      const link = links.get(id);
      if (!link) continue;
      const traffic = link.sent + link.received;
      setAttribute(line, "stroke-width", clamp(Math.round(2.5 + 0.45 * Math.sqrt(traffic)), 2, 16));
      setAttribute(line, "class", link.dropping || link.in_sync === false ? "own failing" : "own");
      setAttribute(out, "class", flow(link.sent));
      setAttribute(back, "class", flow(link.received));
      if (text) setText(text, traffic ? about(traffic) + "/s" : "");
    }
  }

  /** The broker at a place, or close to it. */
  at(event) {
    const box = this.picture.getBoundingClientRect();
    const distance = (point) =>
      Math.hypot(point.x - event.clientX + box.left, point.y - event.clientY + box.top) - point.size;
    const nearest = [...this.points.values()].sort((a, b) => distance(a) - distance(b))[0];
    return nearest && distance(nearest) < 16 ? nearest.id : null;
  }

  /** The nearest broker in the direction of an arrow key. */
  next(key) {
    const direction = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[key];
    if (key === "Home") return network.id;
    if (!direction) return null;
    const [dx, dy] = direction;
    const from = this.points.get(chosen);
    const ahead = [...this.points.values()]
      .map((point) => {
        const [x, y] = [point.x - from.x, point.y - from.y];
        return { id: point.id, forward: x * dx + y * dy, aside: Math.abs(x * dy) + Math.abs(y * dx) };
      })
      .filter((one) => one.forward > 1);
    ahead.sort((a, b) => a.forward + 2 * a.aside - b.forward - 2 * b.aside);
    return ahead[0]?.id ?? chosen;
  }
}

const circle = (x, y, radius) =>
  `M${x - radius} ${y}a${radius} ${radius} 0 1 0 ${2 * radius} 0a${radius} ${radius} 0 1 0 ${-2 * radius} 0`;

function showKey() {
  const sign = (words, shape) =>
    html("li", {}, svg("svg", { viewBox: "0 0 16 14", "aria-hidden": true }, shape), words);
  const dot = (kind) => svg("circle", { class: kind, cx: 8, cy: 7, r: 5 });
  byId("key").append(
    sign("this broker", dot("broker self")),
    sign("has subscribers", dot("broker wants")),
    sign("no subscribers", dot("broker")),
    sign("leaf broker", svg("rect", { class: "broker", x: 3, y: 2, width: 10, height: 10 })),
    sign("asleep", svg("rect", { class: "broker asleep", x: 3, y: 2, width: 10, height: 10 })),
    sign("unreachable", svg("path", { class: "broker gone", d: circle(8, 7, 5) + "M6 5l4 4m0 -4l-4 4" })),
    sign("link (width shows traffic)", svg("path", { class: "own", d: "M2 7h12" })),
  );
}
