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

async function send<T>(method: string, target: string, body?: BodyInit): Promise<Reply<T>> {
  const headers = { "X-Requested-With": "dashboard" };
  const response = await fetch(target, { method, headers, body, cache: "no-store", credentials: "same-origin" });
  const fallback = { message: `the manager replied with status ${String(response.status)}` };
  const reply = (await response.json().catch(() => fallback)) as Reply<T>;
  if (!response.ok) throw new Error(reply.message);
  return reply;
}

export const get = async <T>(route: string, query?: Values): Promise<T> => (await send<T>("GET", url(route, query))).result;
export const remove = (route: string, query?: Values): Promise<Reply> => send("DELETE", url(route, query));
export const upload = (route: string, query: Values, file: File): Promise<Reply> => send("PUT", url(route, query), file);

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
}

/** Loads a route, and again after every change and every `pauseMs`. */
export function useQuery<T>(route: string, query: Values = {}, pauseMs = 10_000): Query<T> {
  const target = url(route, query);
  const [state, setState] = useState<Query<T> & { target?: string }>({});
  const [round, setRound] = useState(0);
  const again = useCallback(() => {
    setRound((count) => count + 1);
  }, []);
  useEffect(() => {
    let isCurrent = true;
    let timer: number | undefined;
    const settle = (next: Query<T>): void => {
      if (!isCurrent) return;
      setState({ ...next, target });
      timer = window.setTimeout(again, pauseMs);
    };
    send<T>("GET", target).then(
      (reply) => {
        settle({ data: reply.result });
      },
      (error: unknown) => {
        settle({ error: messageOf(error) });
      },
    );
    document.addEventListener(CHANGED, again);
    return () => {
      isCurrent = false;
      window.clearTimeout(timer);
      document.removeEventListener(CHANGED, again);
    };
  }, [target, round, pauseMs, again]);
  return state.target === target ? state : {};
}
