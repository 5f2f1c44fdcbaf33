// Requests to the agent that served this page, and waiting for changes.

const TOKEN = "consul-token";

export const token = {
  get: () => sessionStorage.getItem(TOKEN) ?? "",
  set: (text) => sessionStorage.setItem(TOKEN, text),
};

/** The agent refused a request; `status` is that of HTTP. */
export class Refused extends Error {
  constructor(status, text) {
    super(text || `status ${status}`);
    this.status = status;
  }
}

/** Shown without a token if the agent denies access by default. */
export const HIDDEN = "Without a token, this page shows only the data that the anonymous token may read.";

/** Return the answer to a request: its value, and the index to wait from. */
export async function ask(path, { method = "GET", body, signal, index, options = {} } = {}) {
  const query = new URLSearchParams(options);
  if (index) {
    query.set("index", index);
    query.set("wait", "55s");
  }
  const headers = token.get() ? { "X-Consul-Token": token.get() } : {};
  const answer = await fetch(`/v1/${path}?${query}`, { method, body, headers, signal });
  const text = await answer.text();
  const isEmptyFolder = answer.status === 404 && "keys" in options;
  if (!answer.ok && !isEmptyFolder) throw new Refused(answer.status, text.trim());
  return {
    value: text ? JSON.parse(text) : null,
    index: Number(answer.headers.get("X-Consul-Index")),
    isFiltered: !token.get() && answer.headers.get("X-Consul-Default-ACL-Policy") === "deny",
  };
}

/** Call `show` with an endpoint's value, now and after each change, until `signal` is aborted. */
export async function follow(path, options, signal, show, fail) {
  let index = 0;
  let pause = 1000;
  while (!signal.aborted) {
    try {
      const answer = await ask(path, { options, index, signal });
      if (signal.aborted) return;
      if (!index || answer.index !== index) show(answer.value);
      fail(answer.isFiltered ? HIDDEN : null);
      // The index falls if an older state was restored: read it from the start.
      index = answer.index >= index ? answer.index : 0;
      pause = 1000;
      if (!answer.index) await wait(5000, signal);
    } catch (error) {
      if (signal.aborted) return;
      fail(error);
      if (error instanceof Refused && error.status < 500) return;
      await wait(pause, signal);
      pause = Math.min(pause * 2, 30000);
    }
  }
}

function wait(milliseconds, signal) {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, milliseconds);
    signal.addEventListener("abort", () => { clearTimeout(timer); resolve(); }, { once: true });
  });
}

/** Return the path of a key. Its slashes are escaped, or "a/../b" and "a//b" would be other keys. */
export function keyPath(key) {
  // Even escaped, a path can't end with them.
  if (key === "." || key === "..") throw new Refused(400, `no URL leads to the key "${key}"`);
  return "kv/" + encodeURIComponent(key);
}
