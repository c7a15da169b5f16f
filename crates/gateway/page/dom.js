// Elements. What users have written only ever becomes the text of one.

const byId = (id) => document.getElementById(id);
const html = (name, attributes, ...children) => element("http://www.w3.org/1999/xhtml", name, attributes, children);
const svg = (name, attributes, ...children) => element("http://www.w3.org/2000/svg", name, attributes, children);

/** Attributes that are functions listen for the event of that name. */
function element(space, name, attributes, children) {
  const made = document.createElementNS(space, name);
  for (const [key, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") made.addEventListener(key, value);
    else if (value != null) made.setAttribute(key, value);
  }
  for (const child of children.flat(Infinity)) {
    if (child != null) made.append(child instanceof Node ? child : legible(child));
  }
  return made;
}

/**
 * Escapes the invisible characters that change the direction of a text.
 * @param {unknown} text
 * @returns {string}
 */
function legible(text) {
  return String(text).replace(/[\u202a-\u202e\u2066-\u2069]/g, (one) => "\\u" + one.charCodeAt(0).toString(16));
}

/** Screen readers and selections are disturbed by each change, so that there is none without need. */
function setText(node, text) {
  if (node.textContent !== legible(text)) node.textContent = legible(text);
}

function setAttribute(node, name, value) {
  if (node.getAttribute(name) !== String(value)) node.setAttribute(name, value);
}

const linkTo = (id) => html("button", { class: "link", click: () => choose(id, true) }, nameOf(id));
