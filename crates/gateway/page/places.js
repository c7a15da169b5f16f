// Where everybody stands on the map: this broker in the middle, others on rings by the number of links between, leaf brokers below.
// Places stay, so that nothing moves when something breaks.

/** By id: the angle, and how far from the middle, from 0 to 1. */
const places = new Map();
/** Fewer brokers have room for names and wide rings. */
const FEW = 12;
/** So many sites fit on one ring, with their names. */
const NAMED_SITES = 40;
/** The neighbours when all places were last chosen. They are on the first ring. */
let placedNeighbours = new Set();

function findPlaces() {
  const others = [...network.brokers.keys()].filter((id) => id !== network.id);
  const leaves = [...network.sites.keys()];
  const fresh = () => [...others, ...leaves].filter((id) => !places.has(id));
  const count = fresh().length;
  const hasNewNeighbour = network.links.some((link) => !placedNeighbours.has(link.id));
  const hasNewSite = leaves.length <= NAMED_SITES && leaves.some((id) => !places.has(id));
  if (hasNewSite || (places.size <= FEW ? count || hasNewNeighbour : count >= places.size / 5)) {
    placedNeighbours = new Set(network.links.map((link) => link.id));
    places.clear();
    placeBrokers(others);
    placeLeaves(leaves);
  }
  // A few that are new move nobody.
  fresh().forEach(placeBesideParent);
}

function placeBesideParent(id, index) {
  const { angle, radius } = places.get(standsBehind(id)) ?? { angle: Math.PI / 2, radius: 0.3 };
  places.set(id, { angle: angle + 0.07 * (index + 1), radius: Math.min(1, radius + 0.11) });
}

/** The broker before another one on the path to it; of one that cannot be reached, a neighbour that can. */
function standsBehind(id) {
  // The route to a neighbour can lead through another broker, which would then hide the direct link.
  if (network.links.some((link) => link.id === id)) return network.id;
  const near = network.brokers.get(id)?.neighbours.find((neighbour) => parentOf(neighbour) || neighbour === network.id);
  return parentOf(id) ?? near ?? network.id;
}

function placeBrokers(ids) {
  const children = new Map([network.id, ...ids].map((id) => [id, []]));
  // Of a very large network some brokers are not told.
  ids.forEach((id) => (children.get(standsBehind(id)) ?? children.get(network.id)).push(id));
  const depths = new Map();
  const widths = new Map();
  measure(network.id, 0);
  const radii = radiiOf([...depths.values()]);
  const below = belowWidth();
  const arrange = () => spread(network.id, Math.PI / 2 + below / 2, 2 * Math.PI - below);
  arrange();
  for (let turn = 0; turn < 5; turn++) {
    for (const siblings of children.values()) sortByNeighbours(siblings);
    arrange();
  }

  /** Counts the links to each broker, and how many ends there are behind it: so much of the circle is its own. */
  function measure(id, depth) {
    depths.set(id, depth);
    for (const child of children.get(id)) measure(child, depth + 1);
    const behind = children.get(id).reduce((sum, child) => sum + widths.get(child), 0);
    widths.set(id, Math.max(1, behind));
  }

  function spread(id, from, width) {
    for (const child of children.get(id)) {
      const own = (width * widths.get(child)) / widths.get(id);
      places.set(child, { angle: from + own / 2, radius: radii[depths.get(child)] });
      spread(child, from, own);
      from += own;
    }
  }
}

/** The rings: the more brokers a ring has, the wider it is than the one within. */
function radiiOf(depths) {
  const deepest = Math.max(...depths);
  const total = depths.length - 1;
  const within = (ring) => depths.filter((depth) => depth > 1 && depth <= ring).length;
  const first = deepest < 2 ? 0.85 : total < FEW ? 0.62 : 0.36;
  const outer = within(deepest) || 1;
  return Array.from({ length: deepest + 1 }, (_, ring) =>
    ring < 2
      ? ring * first
      : first + (1 - first) * (0.3 * ((ring - 1) / (deepest - 1)) + 0.7 * Math.sqrt(within(ring) / outer)),
  );
}

/** Brokers with links to each other come side by side. */
function sortByNeighbours(siblings) {
  const pull = new Map(
    siblings.map((id) => {
      const linked = [id, ...network.brokers.get(id).neighbours];
      const all = linked.map((one) => places.get(one)).filter(Boolean);
      const [x, y] = [Math.cos, Math.sin].map((part) => all.reduce((sum, place) => sum + part(place.angle), 0));
      const start = Math.PI / 2 + belowWidth() / 2;
      return [id, (Math.atan2(y, x) - start + 4 * Math.PI) % (2 * Math.PI)];
    }),
  );
  siblings.sort((a, b) => pull.get(a) - pull.get(b));
}

/** The part of the circle that leaf brokers have, in radians. */
function belowWidth() {
  // Two neighbours that shared the whole circle would be opposite each other, and a triangle would look like a line.
  const isFew = network.brokers.size <= FEW;
  const near = isFew ? [...network.brokers.keys()].filter((id) => id !== network.id && standsBehind(id) === network.id) : [];
  if (isFew && network.sites.size > FEW) return (near.length ? 1.3 : 2) * Math.PI;
  if (near.length === 2) return (2 * Math.PI) / 3;
  return network.sites.size ? clamp(0.5 + network.sites.size * 0.12, 0.6, 1.5) : 0;
}

/** In rows, which are shifted so that names have room. */
function placeLeaves(ids) {
  const isWide = belowWidth() > Math.PI;
  const columns = ids.length <= (isWide ? NAMED_SITES : 7) ? ids.length : Math.ceil(Math.sqrt(ids.length * (isWide ? 12 : 2.5)));
  const rows = Math.ceil(ids.length / columns);
  ids.forEach((id, index) => {
    const row = Math.floor(index / columns);
    const inRow = row === rows - 1 ? ids.length - row * columns : columns;
    const shift = inRow > 2 && index % 2 ? 0.22 : 0;
    const radius = rows > 1 ? 0.4 + (0.6 * row) / (rows - 1) : (isWide ? 0.76 : 0.6) + shift;
    const angle = Math.PI / 2 - (((index % columns) + 0.5 - inRow / 2) * belowWidth() * 0.86) / columns;
    places.set(id, { angle, radius });
  });
}
