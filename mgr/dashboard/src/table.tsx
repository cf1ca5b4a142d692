// Tables and loading states.
import type { ComponentChildren, JSX } from "preact";
import type { Query } from "./api";

export type Column<Row> = [title: string, cell: (row: Row) => ComponentChildren, kind?: "number" | "fill" | "text"];

export function Table<Row>(props: { rows: Row[]; columns: Column<Row>[]; empty?: string }): JSX.Element {
  const { rows, columns, empty = "None." } = props;
  if (rows.length === 0) return <p class="hint">{empty}</p>;
  return (
    <div class="scroll">
      <table>
        <thead>
          <tr>{columns.map(([title, , kind]) => <th key={title} class={kind}>{title}</th>)}</tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={index}>{columns.map(([title, cell, kind]) => <td key={title} class={kind}>{cell(row)}</td>)}</tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

export function Loaded<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }): JSX.Element {
  if (query.error !== undefined) return <p class="refusal" role="alert">{query.error}</p>;
  return query.data === undefined ? <p class="hint loading">Loading …</p> : <>{children(query.data)}</>;
}

export const date = (milliseconds: number): string => new Date(milliseconds).toLocaleString();
