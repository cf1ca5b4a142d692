// The page's one conversation with the manager: who is signed in, and the stream of snapshots.

/** A manager without a quorum sends a snapshot only every five seconds. */
const SILENCE_MAX_MS = 9000;
const TICK_MS = 1000;
const SESSION_INTERVAL_MS = 3000;
const SESSION_TIMEOUT_MS = 20_000;
const POINTS_MAX = 900;

async function ask(path, options) {
  return fetch(path, { cache: "no-store", credentials: "same-origin", ...options });
}

const json = (body) => ({ method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });

/** Signs in; the manager's sentence when it refuses. */
export async function login(user, password) {
  const answer = await ask("api/login", json({ user, password }));
  return answer.ok ? null : (await answer.json()).message;
}

/** Signs out; the reason if the session may still be valid. */
export async function logout() {
  try {
    const answer = await ask("api/logout", json({}));
    return answer.ok ? null : (await answer.json()).message;
  } catch {
    return "The manager is not responding, so you are still signed in.";
  }
}

/** The state of the session. Goes to another manager when that one is active. */
async function readSession() {
  try {
    const session = await (await ask("api/session", { signal: AbortSignal.timeout(SESSION_TIMEOUT_MS) })).json();
    if (session.state === "standby" && session.active) window.location.assign(session.active);
    return session;
  } catch {
    return { state: "unreachable" };
  }
}

/**
 * Follows the cluster, and calls `tell` with { session, snapshot, history, silentMs, isUnavailable }. `silentMs` is the
 * age of the page's data once the manager has been silent for too long. Returns a function that reads the session again.
 */
export function follow(tell) {
  let source = null;
  let [heard, opened, asked, round, isAsking] = [Date.now(), 0, 0, 0, false];
  let state = { session: null, snapshot: null, history: [], silentMs: null, isUnavailable: false };
  function put(change) {
    const silence = Date.now() - heard;
    tell((state = { ...state, ...change, silentMs: silence > SILENCE_MAX_MS ? silence : null }));
  }

  function close() {
    source?.close();
    source = null;
  }

  function listen() {
    close();
    opened = Date.now();
    source = new EventSource("api/events");
    source.addEventListener("history", (event) => put({ history: JSON.parse(event.data) }));
    source.addEventListener("snapshot", (event) => {
      heard = Date.now();
      const snapshot = JSON.parse(event.data);
      const history = state.history.filter((point) => point.at_ms < snapshot.io.at_ms).slice(1 - POINTS_MAX);
      put({ snapshot, history: [...history, snapshot.io] });
    });
    // The next check of the session opens the stream again.
    source.addEventListener("error", close);
  }

  async function check() {
    const own = ++round;
    [asked, isAsking] = [Date.now(), true];
    const session = await readSession();
    if (own !== round) return;
    isAsking = false;
    if (session.state !== "in" && session.state !== "out") return put({ isUnavailable: session.state === "unavailable" });
    // An S3 user gets no snapshots, so this check is the page's sign of life.
    const hasSnapshots = session.state === "in" && session.role !== "s3";
    if (!hasSnapshots || state.session?.state !== "in") heard = Date.now();
    if (!hasSnapshots) close();
    else if (!source || Date.now() - Math.max(heard, opened) > SILENCE_MAX_MS) listen();
    put({ session, isUnavailable: false, ...(hasSnapshots ? {} : { snapshot: null, history: [] }) });
  }

  setInterval(() => {
    if (state.session?.state === "out") return;
    if (!isAsking && Date.now() - asked >= SESSION_INTERVAL_MS) check();
    if (Date.now() - heard > SILENCE_MAX_MS) put({});
  }, TICK_MS);
  check();
  return check;
}
