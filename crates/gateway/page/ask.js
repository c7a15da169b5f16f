// Requests to the broker's gateway, which serves this page. Each one fails in time, and with its reason.

/**
 * @typedef {{ detail: string, hint?: string, status?: number }} Failure
 * @typedef {{ method?: string, seconds?: number }} RequestOptions
 */

/** A trace or a peek can wait for other brokers. */
const REQUEST_SECONDS = 30;

/** The token is only in these, so that it is gone with the page. */
const credentials = new Headers();

/**
 * @param {unknown} error
 * @param {number} seconds
 * @returns {Failure}
 */
function failureOf(error, seconds) {
  if (!(error instanceof Error)) return /** @type {Failure} */ (error);
  const isLate = error.name === "TimeoutError";
  return { detail: isLate ? `the broker has not responded for ${seconds} s` : "the broker cannot be reached" };
}

/**
 * @param {Failure} failure
 * @returns {string} its reason and hint as sentences
 */
function sentencesOf({ detail, hint }) {
  const sentences = hint ? [detail, hint] : [detail];
  return sentences.map((text) => text.charAt(0).toUpperCase() + text.slice(1) + ".").join(" ");
}

/**
 * @param {string} path
 * @param {RequestInit} options
 * @returns {Promise<Response>} a successful response
 */
async function send(path, options) {
  const response = await fetch(path, { ...options, headers: credentials, cache: "no-store" });
  if (response.ok) return response;
  const { status } = response;
  if (response.headers.get("content-type")?.includes("problem+json")) throw await response.json();
  // The HTTP server or a proxy has refused it, before the gateway could.
  if (status !== 414 && status !== 431) throw { status, detail: `the response has the status ${status}` };
  throw { status, detail: "the text is too long for the dashboard", hint: "use the command line" };
}

/**
 * @param {string} path
 * @param {RequestOptions} [options]
 * @returns {Promise<string>} the body, or rejects with a `Failure`
 */
async function request(path, { method = "GET", seconds = REQUEST_SECONDS } = {}) {
  try {
    return await (await send(path, { method, signal: AbortSignal.timeout(seconds * 1000) })).text();
  } catch (error) {
    throw failureOf(error, seconds);
  }
}

/**
 * @param {string} path
 * @param {RequestOptions} [options]
 * @returns {Promise<unknown>} the parsed body, or rejects with a `Failure`
 */
async function ask(path, options) {
  const text = await request(path, options);
  try {
    return JSON.parse(text);
  } catch {
    throw { detail: "the response is not from a broker" };
  }
}

/**
 * Passes on each line of a stream, until the stream ends or `seconds` have passed. Rejects with a `Failure`.
 * @param {string} path
 * @param {number} seconds
 * @param {AbortSignal} cancelled
 * @param {(line: string) => void} each
 * @returns {Promise<void>}
 */
async function readLines(path, seconds, cancelled, each) {
  const signal = AbortSignal.any([cancelled, AbortSignal.timeout(seconds * 1000)]);
  let reader;
  try {
    reader = (await send(path, { signal })).body?.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let part = await reader?.read(); part?.done === false; part = await reader?.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      lines.filter(Boolean).forEach(each);
    }
  } catch (error) {
    if (!(reader && signal.aborted)) throw failureOf(error, seconds);
  }
}
