// Shows events and filters as they were written. `JSON.parse` would round large numbers, and reorder numeric names.

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g;
const QUOTED = /("[^"\\]*(?:\\.[^"\\]*)*"|'[^']*')/;

/**
 * @param {string} json a valid array or object
 * @returns {string[]} the text of each element, or of each name and value in turn
 */
function elementsOf(json) {
  const elements = [];
  let depth = 0;
  let start = 0;
  for (const { 0: token, index } of json.matchAll(JSON_TOKEN)) {
    if (token.startsWith('"')) continue;
    const opens = "{[".includes(token);
    if (depth === 1 && !opens) elements.push(json.slice(start, index).trim());
    if (depth === (opens ? 0 : 1)) start = index + 1;
    depth += Number(opens) - Number("}]".includes(token));
  }
  return elements.filter(Boolean);
}

/**
 * @param {string} json a valid object
 * @returns {Map<string, string>} the text of each value, in the object's order
 */
function membersOf(json) {
  const elements = elementsOf(json);
  const members = new Map();
  for (let index = 0; index < elements.length; index += 2) {
    members.set(JSON.parse(elements[index]), elements[index + 1]);
  }
  return members;
}

/**
 * Isolates each string, because neighbours in a right-to-left script would otherwise change places.
 * @param {string} text JSON or a filter
 * @returns {HTMLElement}
 */
function verbatim(text) {
  return html("code", {}, text.split(QUOTED).map((part, index) => (index % 2 ? html("bdi", {}, part) : part)));
}
