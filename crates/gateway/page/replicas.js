// The roles and the lag of a replicated broker's replicas.

/**
 * @typedef {object} Replica
 * @property {string} address
 * @property {string} role
 * @property {boolean} ready
 * @property {number} term
 * @property {number | null} lag
 * @property {string | null} version
 */

/**
 * @param {HTMLElement} row
 * @param {Replica} replica
 * @returns {void}
 */
function fillReplicaRow(row, { address, role, ready, term, lag, version }) {
  const figures = [lag, role === "unreachable" ? null : term].map((value) => (value == null ? "–" : number(value)));
  const texts = [address, role, ready ? "yes" : "no", ...figures, version ?? "–"];
  texts.forEach((text, column) => setText(row.children[column], text));
  row.classList.toggle("bad", !ready);
}

/**
 * @param {{ replicas: Replica[] } | undefined} set Only a replicated broker reports one.
 * @returns {void}
 */
function showReplicas(set) {
  byId("replicas").hidden = !set;
  if (!set) return;
  const { replicas } = set;
  const ready = replicas.filter((replica) => replica.ready).length;
  const hasSpare = ready - 1 > replicas.length / 2;
  const outlook = hasSpare ? "The broker survives the loss of one." : "The broker stops if another one fails.";
  setText(byId("replicas-summary"), `${ready} of ${counted(replicas.length, "replica")} are ready. ${outlook}`);
  const body = byId("replicas-rows");
  while (body.children.length > replicas.length) body.lastElementChild?.remove();
  while (body.children.length < replicas.length) {
    const cells = ["", "", "", "number", "number", ""].map((name) => html("td", { class: name }));
    body.append(html("tr", {}, cells));
  }
  replicas.forEach((replica, index) => fillReplicaRow(/** @type {HTMLElement} */ (body.children[index]), replica));
}
