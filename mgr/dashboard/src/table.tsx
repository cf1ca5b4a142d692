// Tables and loading states.
import type { ComponentChildren, JSX } from "preact";
import type { Query } from "./api";
import { Stale, useNow } from "./stale";

export type Column<Row> = [title: ComponentChildren, cell: (row: Row) => ComponentChildren, kind?: "number" | "fill" | "text"];

/** The manager's lists of buckets and images end at this length. */
const LISTED_MAX = 500;

/** `fullList` marks a list that the manager cuts, and is the command that shows all of it. */
export function Table<Row>(props: { rows: Row[]; columns: Column<Row>[]; empty?: string; fullList?: string }): JSX.Element {
  const { rows, columns, empty = "None.", fullList } = props;
  if (rows.length === 0) return <p class="hint">{empty}</p>;
  return (
    <div class="scroll">
      {fullList && rows.length >= LISTED_MAX && <p class="hint">This list ends at {LISTED_MAX} rows; <code>{fullList}</code> shows all.</p>}
      <table>
        <thead>
          <tr>{columns.map(([title, , kind], column) => <th key={column} class={kind}>{title}</th>)}</tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={index}>{columns.map(([, cell, kind], column) => <td key={column} class={kind}>{cell(row)}</td>)}</tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** Says that a query has failed, or that its data is stale. */
export function Trouble({ query: { error, times } }: { query: Query<unknown> }): JSX.Element | null {
  const now = useNow();
  if (!times) return error === undefined ? null : <p class="refusal" role="alert">{error}</p>;
  const isStale = error !== undefined || now > times.stale;
  return isStale ? <Stale ageMs={now - times.loaded} cause={`The last request ${error === undefined ? "has no reply yet" : `failed: ${error}`}.`} /> : null;
}

export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }): JSX.Element {
  if (query.data === undefined && query.error === undefined) return <p class="hint loading">Loading …</p>;
  return <><Trouble query={query} />{query.data !== undefined && children(query.data)}</>;
}

export const date = (milliseconds: number): string => new Date(milliseconds).toLocaleString();
