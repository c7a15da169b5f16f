// The regions, the links between them, and the bytes on those links.

/**
 * @typedef {object} Region
 * @property {string} name
 * @property {boolean} is_own
 * @property {string[]} brokers
 * @property {[string, string] | null} active_link
 * @property {number} standby_links
 * @property {number} sent_bytes
 * @property {number} received_bytes
 */

/**
 * @param {Element} row
 * @param {Region} region
 * @returns {void}
 */
function fillRegionRow(row, region) {
  const link = region.active_link?.map(nameOf).join(" to ") ?? "none";
  const bytes = [region.sent_bytes, region.received_bytes].map((size) => byteSize(size).join(" "));
  const standbys = number(region.standby_links);
  const crossing = region.is_own ? ["this broker's region", "–", "–", "–"] : [link, standbys, ...bytes];
  [region.name, number(region.brokers.length), ...crossing].forEach((text, at) => setText(row.children[at], text));
  row.classList.toggle("bad", region.brokers.length === 0);
}

/**
 * @param {Region[]} [regions] A network without regions reports none.
 * @returns {void}
 */
function showRegions(regions = []) {
  byId("regions").hidden = regions.length === 0;
  const body = byId("regions-rows");
  while (body.children.length > regions.length) body.lastElementChild?.remove();
  while (body.children.length < regions.length) {
    const cells = ["", "number", "", "number", "number", "number"].map((name) => html("td", { class: name }));
    body.append(html("tr", {}, cells));
  }
  regions.forEach((region, index) => fillRegionRow(body.children[index], region));
}
