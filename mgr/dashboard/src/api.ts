// Calls to the manager's REST API.
import { useCallback, useEffect, useState } from "preact/hooks";

export type Values = Record<string, string>;

export interface Reply<T = unknown> {
  message: string;
  result: T;
}

/** Builds an API path, and encodes every interpolated name. */
export function path(parts: TemplateStringsArray, ...names: (string | number)[]): string {
  return String.raw({ raw: parts }, ...names.map((name) => encodeURIComponent(name)));
}

export function url(route: string, query: Values = {}): string {
  const search = new URLSearchParams(query).toString();
  return `api/v1${route}${search ? `?${search}` : ""}`;
}

/** A failure that says nothing about the request: the manager or the cluster is unavailable. */
class Unavailable extends Error {}

/** The manager has refused the request without running it, and may accept it later. */
export class Busy extends Error {}

/** The user, or the key that acts for the user, lacks a right. */
class Denied extends Error {}

const statusText = (response: Response): string => `the manager replied with status ${String(response.status)}`;

/** Returns only a successful response. */
async function request(method: string, target: string, body?: BodyInit, signal?: AbortSignal): Promise<Response> {
  const headers = { "X-Requested-With": "dashboard" };
  const response = await fetch(target, { method, headers, body, signal, cache: "no-store", credentials: "same-origin" }).catch(() => {
    signal?.throwIfAborted();
    throw new Unavailable("the manager is not responding");
  });
  if (response.ok) return response;
  const { message } = (await response.json().catch(() => ({ message: statusText(response) }))) as Reply;
  if (response.status === 429) throw new Busy(message);
  if (response.status === 403) throw new Denied(message);
  throw response.status > 500 ? new Unavailable(message) : new Error(message);
}

async function send<T>(method: string, target: string, body?: BodyInit, signal?: AbortSignal): Promise<Reply<T>> {
  const response = await request(method, target, body, signal);
  return (await response.json().catch(() => {
    signal?.throwIfAborted();
    throw new Unavailable("the manager's reply is incomplete");
  })) as Reply<T>;
}

export const get = async <T>(route: string, query?: Values, signal?: AbortSignal): Promise<T> => (await send<T>("GET", url(route, query), undefined, signal)).result;
export const remove = (route: string, query?: Values): Promise<Reply> => send("DELETE", url(route, query));
export const upload = <T>(route: string, query: Values, data: BodyInit, signal?: AbortSignal): Promise<Reply<T>> => send("PUT", url(route, query), data, signal);

/** The content at a {@link url}. */
export async function download(target: string, signal: AbortSignal): Promise<ReadableStream<Uint8Array<ArrayBuffer>>> {
  return (await request("GET", target, undefined, signal)).body ?? new Blob().stream();
}

/** Leaves out empty values, which stand for optional parameters. */
export function post<T = unknown>(route: string, values: Values = {}): Promise<Reply<T>> {
  const given = Object.entries(values).filter(([, value]) => value !== "");
  return send<T>("POST", url(route), JSON.stringify(Object.fromEntries(given)));
}

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error));

/** The event that makes every query load again. */
export const CHANGED = "ika-changed";

export interface Query<T> {
  data?: T;
  error?: string;
  isDenied?: boolean;
  /** When `data` arrived, and when it counts as stale without a reply to the next request. */
  times?: { loaded: number; stale: number };
}

/** How late a reply may be. */
const GRACE_MS = 10_000;
const RETRY_MS = 3000;

/** Loads all parts of a list that is ordered by name. The reply of each part but the last has a message. */
export async function getAll<Row extends { name: string }>(route: string, query: Values, signal: AbortSignal): Promise<Row[]> {
  const rows: Row[] = [];
  for (;;) {
    const after = rows.at(-1)?.name;
    const { message, result } = await send<Row[]>("GET", url(route, after === undefined ? query : { ...query, after }), undefined, signal);
    rows.push(...result);
    if (message === "" || result.length === 0) return rows;
  }
}

/** Loads a route, and again after every change and every `pauseMs`. The last data stays during an outage. */
export function useQuery<T>(route: string, query: Values = {}, pauseMs = 10_000, load: (route: string, query: Values, signal: AbortSignal) => Promise<T> = get): Query<T> {
  const target = url(route, query);
  const [state, setState] = useState<Query<T> & { target?: string }>({});
  const [round, setRound] = useState(0);
  const again = useCallback(() => {
    setRound((count) => count + 1);
  }, []);
  useEffect(() => {
    // A browser has six connections, which abandoned requests must not occupy during an outage.
    const controller = new AbortController();
    let timer: number | undefined;
    const settle = (next: Query<T>, isOutage = false): void => {
      if (controller.signal.aborted) return;
      setState((last) => ({ ...(isOutage && last.target === target ? last : {}), ...next, target }));
      timer = window.setTimeout(again, isOutage ? Math.min(pauseMs, RETRY_MS) : pauseMs);
    };
    load(route, query, controller.signal).then(
      (data) => {
        settle({ data, times: { loaded: Date.now(), stale: Date.now() + pauseMs + GRACE_MS } });
      },
      (error: unknown) => {
        settle({ error: messageOf(error), isDenied: error instanceof Denied }, error instanceof Unavailable);
      },
    );
    document.addEventListener(CHANGED, again);
    return () => {
      controller.abort();
      window.clearTimeout(timer);
      document.removeEventListener(CHANGED, again);
    };
  }, [target, round, pauseMs, again]);
  return state.target === target ? state : {};
}
