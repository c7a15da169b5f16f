// Edits the user's alerts at the backend, and receives their notifications directly from the broker.

import { connect } from "enroute-pubsub";

/** @typedef {{ carrier: string, flight: number, dest: string, dep_delay: number }} Flight */

const MAX_SHOWN = 50;
const user = new URLSearchParams(location.search).get("user") ?? "ann";
const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const form = /** @type {HTMLFormElement} */ (byId("alert"));

/**
 * @param {string} tag
 * @param {(Node | string)[]} children
 */
function element(tag, ...children) {
  const created = document.createElement(tag);
  created.append(...children);
  return created;
}

/** @param {Error} error */
function showError(error) {
  byId("problem").textContent = error.message;
}

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
async function backend(method, path, body) {
  const headers = { "X-User": encodeURIComponent(user) };
  const response = await fetch(path, { method, headers, body: JSON.stringify(body) });
  const result = await response.json();
  if (!response.ok) throw new Error(result.error);
  return result;
}

async function showAlerts() {
  const items = Object.entries(await backend("GET", "/alerts")).map(([name, filter]) => {
    const remove = element("button", "Remove");
    remove.onclick = () => backend("DELETE", `/alerts/${encodeURIComponent(name)}`).then(showAlerts).catch(showError);
    return element("li", element("b", name), element("code", filter), remove);
  });
  byId("alerts").replaceChildren(...items);
}

async function saveAlert() {
  const { name, ...fields } = Object.fromEntries(new FormData(form));
  const { warnings } = await backend("PUT", `/alerts/${encodeURIComponent(String(name))}`, fields);
  byId("problem").textContent = warnings.join("\n");
  await showAlerts();
}

async function showNotifications() {
  const { gateway } = await backend("GET", "/session");
  const token = async () => (await backend("GET", "/session")).token;
  const client = connect(gateway, { token, transport: "websocket" });
  // The token limits the subscription to this user's notifications.
  for await (const { data } of await client.subscribe("kind = 'notification'", { since: "1h" })) {
    const { carrier, flight, dest, dep_delay: delay } = /** @type {Flight} */ (data.flight);
    const text = element("span", `${carrier} ${flight} to ${dest} left ${delay} min late`);
    byId("notifications").prepend(element("li", text, element("b", String(data.alert))));
    byId("notifications").children[MAX_SHOWN]?.remove();
  }
}

byId("user").setAttribute("value", user);
form.addEventListener("submit", (event) => {
  event.preventDefault();
  saveAlert().catch(showError);
});
showAlerts().then(showNotifications).catch(showError);
