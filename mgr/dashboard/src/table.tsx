// Tables and loading states.
import { type ComponentChildren, type JSX, toChildArray } from "preact";
import { useMemo, useState } from "preact/hooks";
import type { Query } from "./api";
import { bytes, whole } from "./format.js";
import { Stale, useNow } from "./stale";

type Value<Row> = (row: Row) => number | null | undefined;

/** A column with a `value` is sorted by that number. Other columns with a title are sorted and searched by their text. */
export type Column<Row> = [title: ComponentChildren, cell: (row: Row) => ComponentChildren, kind?: "number" | "fill" | "text", value?: Value<Row>];

function formatted<Row>(title: string, value: Value<Row>, format: (value: number) => string, kind?: "number"): Column<Row> {
  const cell = (row: Row): string => {
    const found = value(row);
    return typeof found === "number" ? format(found) : "–";
  };
  return [title, cell, kind, value];
}

export const bytesColumn = <Row,>(title: string, value: Value<Row>): Column<Row> => formatted(title, value, bytes, "number");
export const countColumn = <Row,>(title: string, value: Value<Row>): Column<Row> => formatted(title, value, whole, "number");
export const dateColumn = <Row,>(title: string, value: Value<Row>): Column<Row> => formatted(title, value, date);

/** A shorter table needs no search. */
const SEARCHED_ROWS_MIN = 11;
const COLLATOR = new Intl.Collator(undefined, { numeric: true });

interface Order {
  title: string;
  isDescending: boolean;
}

const isTitle = (title: ComponentChildren): title is string => typeof title === "string" && title !== "";
const textOf = (cell: ComponentChildren): string => toChildArray(cell).map((part) => (typeof part === "object" ? textOf(part.props.children) : String(part))).join("");

function matching<Row>(rows: Row[], columns: Column<Row>[], search: string): Row[] {
  const words = search.toLowerCase().split(" ").filter(Boolean);
  if (words.length === 0) return rows;
  const searched = columns.filter(([title, , , value]) => isTitle(title) && !value);
  return rows.filter((row) => {
    const text = searched.map(([, cell]) => textOf(cell(row))).join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  });
}

/** Rows without a value come last in both directions. */
function sorted<Row>(rows: Row[], columns: Column<Row>[], order?: Order): Row[] {
  const column = columns.find(([title]) => title === order?.title);
  if (!order || !column) return rows;
  const [[, cell, , value], sign] = [column, order.isDescending ? -1 : 1];
  const keyed = rows.map((row) => ({ row, number: value?.(row) ?? sign * Number.MAX_VALUE, text: value ? "" : textOf(cell(row)) }));
  return keyed.sort((one, other) => sign * (one.number - other.number || COLLATOR.compare(one.text, other.text))).map(({ row }) => row);
}

function Heading<Row>({ column: [title, , kind, value], order, sort }: { column: Column<Row>; order?: Order; sort: (order: Order) => void }): JSX.Element {
  if (!isTitle(title)) return <th class={kind}>{title}</th>;
  const current = order?.title === title ? order : undefined;
  const isDescending = current ? !current.isDescending : value !== undefined || kind === "number";
  return (
    <th class={kind} aria-sort={current && (current.isDescending ? "descending" : "ascending")}>
      <button type="button" data-sort={title} onClick={() => { sort({ title, isDescending }); }}>{title}</button>
    </th>
  );
}

interface TableProps<Row> {
  rows: Row[];
  columns: Column<Row>[];
  empty?: string;
  /** The title of the column whose largest values come first. */
  largestFirst?: string;
  pageRows?: number;
  /** Whether the rows are one page of a listing, which the caller searches and pages. */
  isPage?: boolean;
}

export function Table<Row>({ rows, columns, empty = "None.", largestFirst, isPage, pageRows = isPage ? rows.length : 50 }: TableProps<Row>): JSX.Element {
  const [search, setSearch] = useState("");
  const [order, setOrder] = useState(largestFirst === undefined ? undefined : { title: largestFirst, isDescending: true });
  const [wanted, setPage] = useState(0);
  // Every snapshot renders the page again with equal columns, so they are not a dependency.
  const found = useMemo(() => sorted(matching(rows, columns, search), columns, order), [rows, search, order]);
  if (rows.length === 0) return <p class="hint">{empty}</p>;
  const last = Math.max(0, Math.ceil(found.length / pageRows) - 1);
  const page = Math.min(wanted, last);
  const shown = found.slice(page * pageRows, (page + 1) * pageRows);
  const turn = (label: string, target: number): JSX.Element => (
    <button type="button" class="plain" data-page={label} disabled={target < 0 || target > last} onClick={() => { setPage(target); }}>{label}</button>
  );
  return (
    <>
      {!isPage && (rows.length >= SEARCHED_ROWS_MIN || search !== "") && (
        <input type="search" aria-label="Search the table" placeholder="Search" spellcheck={false} value={search} onInput={(event) => { setSearch(event.currentTarget.value); setPage(0); }} />
      )}
      <div class="scroll">
        <table class={rows.length < SEARCHED_ROWS_MIN ? "rows short" : "rows"}>
          <thead>
            <tr>{columns.map((column, index) => <Heading key={index} column={column} order={order} sort={(next) => { setOrder(next); setPage(0); }} />)}</tr>
          </thead>
          <tbody>
            {shown.map((row, index) => (
              <tr key={index}>{columns.map(([title, cell, kind], column) => <td key={column} class={kind} data-label={isTitle(title) ? title : undefined}>{cell(row)}</td>)}</tr>
            ))}
          </tbody>
        </table>
      </div>
      {found.length === 0 && <p class="hint">No row matches.</p>}
      {isPage && order && <p class="hint">Only this page is sorted.</p>}
      {last > 0 && (
        <div class="pager note">
          <span role="status">{whole(page * pageRows + 1)}–{whole(page * pageRows + shown.length)} of {whole(found.length)}</span>
          {turn("Previous", page - 1)}{turn("Next", page + 1)}
        </div>
      )}
    </>
  );
}

/** Says that the manager has cut a list. */
export function Cut({ rows, command }: { rows: number; command: string }): JSX.Element {
  return <p class="hint">This covers only the first {whole(rows)}; <code>{command}</code> shows all.</p>;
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
