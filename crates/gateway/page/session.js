// Signing in, and what the page shows while it gets no status.

/**
 * @param {string} token
 * @returns {void}
 */
function signIn(token) {
  if (/[^ -~]/.test(token)) {
    return showSignIn("A token has only plain ASCII characters. Check it for curly quotes and similar characters.");
  }
  credentials.set("Authorization", "Bearer " + token);
  byId("login").hidden = true;
  setText(byId("fresh"), "Connecting");
}

/**
 * @param {string} reason
 * @returns {void}
 */
function showSignIn(reason) {
  credentials.delete("Authorization");
  setText(byId("login-problem"), reason);
  setText(byId("fresh"), "Not signed in");
  byId("problem").hidden = true;
  byId("login").hidden = false;
  byId("token").focus();
}

/**
 * Handles a failed request for the status.
 * @param {Failure} failure
 * @param {number | null} shownAt the time of the status that the page shows
 * @returns {void}
 */
function showFailure(failure, shownAt) {
  const reason = sentencesOf(failure);
  const hasToken = credentials.has("Authorization");
  if (failure.status !== 401 && !(failure.status === 403 && hasToken)) return showOutage(reason, shownAt);
  if (!shownAt) return showSignIn(hasToken ? reason : "");
  // Only a new page is certain to have nothing of the last user.
  byId("main").hidden = true;
  window.history.replaceState({ reason }, "");
  location.reload();
}

/**
 * @param {string} reason
 * @param {number | null} shownAt
 * @returns {void}
 */
function showOutage(reason, shownAt) {
  byId("problem").hidden = false;
  byId("main").classList.add("stale");
  setText(byId("problem"), shownAt ? `${reason} The figures below are from ${clock(shownAt)}.` : reason);
  setText(byId("fresh"), "No response");
  setText(byId("about"), "Health: unknown.");
  document.title = `No response – ${byId("name").textContent}`;
}

/**
 * Shows the reason for which the page has reloaded itself, if it has.
 * @returns {void}
 */
function resumeSignIn() {
  const reason = window.history.state?.reason;
  window.history.replaceState(null, "");
  if (reason) showSignIn(reason);
}
