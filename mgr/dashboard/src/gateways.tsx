// The requests and errors of the S3 gateways.
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Query, useQuery } from "./api";
import { Curves } from "./curves.jsx";
import { bytesParts, bytesRate, count, whole } from "./format.js";
import { Card, Figure } from "./parts.jsx";
import { type Column, Loaded, Table, countColumn } from "./table";

type Group = "statuses" | "operations" | "errors" | "bucket_requests" | "bucket_client_errors" | "bucket_server_errors";
type Counters = Record<Group, Record<string, number>> & Record<"received_bytes" | "sent_bytes", number>;

interface Gateway {
  name: string;
  counters: Counters | null;
  error: string | null;
}

type Gateways = Query<Gateway[]>;
type Totals = Record<"requests" | "refused" | "failed" | "received" | "sent", number>;
type Point = Totals & { at_ms: number };

const HISTORY_MS = 300_000;

export const useGateways = (): Gateways => useQuery("/s3/gateways", {}, 2000);

const countersOf = (gateways: Gateway[]): Counters[] => gateways.flatMap(({ counters }) => counters ?? []);

function merged(gateways: Gateway[], group: Group): Map<string, number> {
  const sums = new Map<string, number>();
  for (const [name, value] of countersOf(gateways).flatMap((counters) => Object.entries(counters[group]))) sums.set(name, (sums.get(name) ?? 0) + value);
  return sums;
}

function totals(gateways: Gateway[]): Totals {
  const replies = (digit: string): number => [...merged(gateways, "statuses")].reduce((sum, [status, value]) => sum + (status.startsWith(digit) ? value : 0), 0);
  const bytes = (key: "received_bytes" | "sent_bytes"): number => countersOf(gateways).reduce((sum, counters) => sum + counters[key], 0);
  return { requests: replies(""), refused: replies("4"), failed: replies("5"), received: bytes("received_bytes"), sent: bytes("sent_bytes") };
}

/** The rates between consecutive replies. They omit a gateway that has restarted, or is missing from either reply. */
function useRates({ data, times }: Gateways): Point[] {
  const [history, setHistory] = useState<Point[]>([]);
  const previous = useRef<[atMs: number, gateways: Gateway[]]>(null);
  useEffect(() => {
    if (!data || !times) return;
    const [atMs, earlier] = previous.current ?? [times.loaded, []];
    previous.current = [times.loaded, data];
    if (times.loaded <= atMs) return;
    const pairs = data.flatMap((now) => earlier.filter((then) => then.name === now.name && then.counters).map((then) => [totals([then]), totals([now])] as const));
    const running = pairs.filter(([then, now]) => now.requests >= then.requests);
    const rate = (key: keyof Totals): number => (1000 * running.reduce((sum, [then, now]) => sum + Math.max(0, now[key] - then[key]), 0)) / (times.loaded - atMs);
    const point = { at_ms: times.loaded, requests: rate("requests"), refused: rate("refused"), failed: rate("failed"), received: rate("received"), sent: rate("sent") };
    setHistory((old) => [...old.filter((other) => other.at_ms > times.loaded - HISTORY_MS), point]);
  }, [data]);
  return history;
}

/** The row of the card of daemons. */
export function GatewayRow({ query: { data }, isServer }: { query: Gateways; isServer: boolean }): JSX.Element | null {
  if (!data || (data.length === 0 && !isServer)) return null;
  const isWell = data.length > 0 && data.every(({ counters }) => counters);
  return (
    <>
      <dt><i class={`dot ${isWell ? "clean" : "degraded"}`} />{data.length > 1 ? "S3 gateways" : "S3 gateway"}</dt>
      <dd id="gateways">
        {data.length === 0 && "not running"}
        {data.map(({ name, error }) => <span key={name} class={error ? "chip off" : "chip"} title={error ?? undefined}>{name}</span>)}
      </dd>
    </>
  );
}

function Replying({ query, children }: { query: Gateways; children: (gateways: Gateway[]) => JSX.Element }): JSX.Element {
  return (
    <Loaded query={query}>{(gateways) => (
      <>
        {gateways.length === 0 && <p class="hint">The manager reaches no gateway.</p>}
        {gateways.map(({ name, error }) => error && <p key={name} class="refusal">{name} is not counted: {error}</p>)}
        {countersOf(gateways).length > 0 && children(gateways)}
      </>
    )}</Loaded>
  );
}

const scope = ({ data }: Gateways): string | undefined => (data?.length ? `since the start of ${data.map(({ name }) => name).join(", ")}` : undefined);
const perSecond = (value: number): string => `${value < 10 ? String(Number(value.toFixed(1))) : count(value)}/s`;

export function Requests({ query }: { query: Gateways }): JSX.Element {
  const [history, all] = [useRates(query), totals(query.data ?? [])];
  return (
    <Card id="s3-requests" title="S3 requests" note={scope(query) && <>{scope(query)} · <a href="#/activity">Details</a></>} wide>
      <Replying query={query}>{() => (
        <>
          <div class="figures">
            <Figure label="requests" parts={[whole(all.requests)]} />
            <Figure label="client errors (4xx)" parts={[whole(all.refused)]} id="client-errors" />
            <Figure label="server errors (5xx)" parts={[whole(all.failed)]} id="server-errors" />
            <Figure label="uploaded" parts={bytesParts(all.received)} id="uploaded" />
            <Figure label="downloaded" parts={bytesParts(all.sent)} />
          </div>
          <div class="pair">
            <Curves label="Throughput" history={history} format={bytesRate} binary series={[
              { label: "upload", field: "received", colour: "--write" },
              { label: "download", field: "sent", colour: "--read" },
            ]} />
            <Curves label="Requests" history={history} format={perSecond} series={[
              { label: "all", field: "requests", colour: "--write" },
              { label: "4xx", field: "refused", colour: "--degraded" },
              { label: "5xx", field: "failed", colour: "--stuck" },
            ]} />
          </div>
        </>
      )}</Replying>
    </Card>
  );
}

const DETAILS: [group: Group, title: string, heading: string, more: [string, Group][]][] = [
  ["bucket_requests", "S3 requests by bucket", "Bucket", [["4xx", "bucket_client_errors"], ["5xx", "bucket_server_errors"]]],
  ["operations", "S3 operations", "Operation", []],
  ["errors", "Errors of S3 operations", "Code", []],
  ["statuses", "S3 replies", "HTTP status", []],
];

export function RequestDetails(): JSX.Element | null {
  const query = useGateways();
  if (query.data?.length === 0) return null;
  const column = ([title, group]: [string, Group]): Column<string> => {
    const sums = merged(query.data ?? [], group);
    return countColumn(title, (name) => sums.get(name) ?? 0);
  };
  return (
    <>
      {DETAILS.map(([group, title, heading, more]) => (
        <Card key={group} id={`s3-${group}`} title={title} note={scope(query)}>
          <Replying query={query}>{(gateways) => (
            <Table rows={[...merged(gateways, group).keys()]} largestFirst="Requests" pageRows={10} columns={[
              [heading, (name) => name], column(["Requests", group]), ...more.map(column),
            ]} />
          )}</Replying>
        </Card>
      ))}
    </>
  );
}
