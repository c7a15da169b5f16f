// Questions to the broker's gateway, which serves this page.

/** Kept here alone, so that it is gone with the page. */
let token = null;

async function request(path, options) {
  const headers = token ? { Authorization: "Bearer " + token } : {};
  const answer = await fetch(path, { ...options, headers, cache: "no-store" });
  // What is wrong comes as an object with `status`, `detail` and `hint`.
  if (!answer.ok) throw await answer.json();
  return answer;
}

const ask = async (path) => (await request(path)).json();

/** Calls with each JSON object of a stream, which has one a line. */
async function readLines(path, signal, each) {
  const reader = (await request(path, { signal })).body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const lines = (rest + part.value).split("\n");
    rest = lines.pop();
    lines.filter(Boolean).forEach((line) => each(JSON.parse(line)));
  }
}
