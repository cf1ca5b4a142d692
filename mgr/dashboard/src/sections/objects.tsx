// The object browser: one page of the objects or versions below one prefix of a bucket.
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { type Values, path, post, remove, url, useQuery } from "../api";
import { Action, Copyable, type Outcome } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { type Column, Loaded, Table, date } from "../table";
import { deletion } from "./deletion";
import { rememberEndpoint, useEndpoint } from "./endpoint";
import { Preview } from "./preview";
import { Uploads } from "./upload";

interface Place {
  bucket: string;
  prefix: string;
}

/** An object, a version, a delete marker, or a common prefix, which has only a key. */
interface Entry {
  key: string;
  size?: number | null;
  modified_ms?: number;
  version?: string;
  is_current?: boolean;
  is_delete_marker?: boolean;
}

const target = ({ key, version }: Entry): Values => (version === undefined ? { key } : { key, version });
const withPrefixes = (prefixes: string[], entries: Entry[]): Entry[] => [...prefixes.map((key) => ({ key })), ...entries];

function Share({ bucket, entry, suggested }: { bucket: string; entry: Entry; suggested: string }): JSX.Element {
  async function apply(values: Record<"lifetime" | "endpoint", string>): Promise<Outcome> {
    const { result } = await post<{ url: string; expires_ms: number; access_key: string }>(path`/s3/buckets/${bucket}/link`, { ...target(entry), ...values });
    if (values.endpoint !== suggested) rememberEndpoint(values.endpoint);
    const message = `The link works until ${date(result.expires_ms)}, or until key ${result.access_key} is removed.`;
    return { message, details: <Copyable label="Link" text={result.url} /> };
  }
  return (
    <Action
      label="Share"
      title={`Share ${entry.key}`}
      fields={[
        { name: "lifetime", label: "Lifetime", hint: "such as 30m or 12h; at most 7d" },
        { name: "endpoint", label: "S3 address that the recipient can reach", value: suggested },
      ]}
      effect={({ lifetime }) => `Anyone with the link can download this ${entry.version === undefined ? "object" : "version"} for ${lifetime}.`}
      apply={apply}
    />
  );
}

function commonColumns({ bucket, prefix }: Place, view: string): Column<Entry>[] {
  function name(entry: Entry): JSX.Element {
    const text = entry.key.slice(prefix.length) || entry.key;
    if (entry.size === undefined) return <a href={path`#/s3/${bucket}/${entry.key}/${view}`}>{text}</a>;
    return entry.is_delete_marker ? <em>{text}</em> : <a href={url(path`/s3/buckets/${bucket}/object`, target(entry))} download={text}>{text}</a>;
  }
  return [
    ["Name", name, "text"],
    ["Size", ({ size }) => typeof size === "number" && bytes(size), "number", ({ size }) => size],
    ["Modified", ({ modified_ms: modified }) => modified !== undefined && date(modified), undefined, (entry) => entry.modified_ms],
  ];
}

/** The query parameters of the current page, and the buttons that change them. */
function usePages(): [position: Values, buttons: (next: Values | null) => JSX.Element | false] {
  const [pages, setPages] = useState<Values[]>([]);
  const buttons = (next: Values | null): JSX.Element | false => (next !== null || pages.length > 0) && (
    <div class="buttons">
      {pages.length > 0 && <button type="button" class="plain" onClick={() => { setPages(pages.slice(0, -1)); }}>Previous page</button>}
      {next !== null && <button type="button" class="plain" onClick={() => { setPages([...pages, next]); }}>Next page</button>}
    </div>
  );
  return [pages.at(-1) ?? {}, buttons];
}

/** The button that previews an entry, and the open preview. */
function usePreview(bucket: string): [button: (entry: Entry) => JSX.Element, dialog: JSX.Element | undefined] {
  const [shown, show] = useState<Entry>();
  const button = (entry: Entry): JSX.Element => <button type="button" class="action" data-action="Preview" onClick={() => { show(entry); }}>Preview</button>;
  return [button, shown && <Preview name={shown.key} source={url(path`/s3/buckets/${bucket}/object`, target(shown))} close={() => { show(undefined); }} />];
}

/** The column of check boxes, and the checked entries. Only entries that the page shows count. */
function useSelection(entries: Entry[]): [column: Column<Entry>, selected: Entry[]] {
  const [keys, setKeys] = useState<string[]>([]);
  const selected = entries.filter(({ key }) => keys.includes(key));
  // An entry that has left the page must not return checked.
  if (selected.length < keys.length) setKeys(selected.map(({ key }) => key));
  const isAll = selected.length === entries.length;
  const toggleAll = (): void => {
    setKeys(isAll ? [] : entries.map(({ key }) => key));
  };
  const box = ({ key }: Entry): JSX.Element => {
    const toggle = (): void => {
      setKeys((old) => (old.includes(key) ? old.filter((other) => other !== key) : [...old, key]));
    };
    return <input type="checkbox" aria-label={`Select ${key}`} checked={keys.includes(key)} onChange={toggle} />;
  };
  const all = <input type="checkbox" aria-label="Select all on this page" checked={isAll} indeterminate={!isAll && selected.length > 0} onChange={toggleAll} />;
  return [[all, box], selected];
}

function ObjectPage({ bucket, prefix, search, endpoint }: Place & { search: string; endpoint: string }): JSX.Element {
  const [position, buttons] = usePages();
  const [previewButton, preview] = usePreview(bucket);
  const query = useQuery<{ objects: Entry[]; prefixes: string[]; next_token: string | null }>(path`/s3/buckets/${bucket}/objects`, { prefix: prefix + search, ...position }, 30_000);
  const entries = withPrefixes(query.data?.prefixes ?? [], query.data?.objects ?? []);
  const [boxes, selected] = useSelection(entries);
  const actions = (entry: Entry): JSX.Element => (entry.size === undefined ? <Action label="Delete" {...deletion(bucket, [entry])} /> : (
    <>
      {previewButton(entry)}
      <Share bucket={bucket} entry={entry} suggested={endpoint} />
      <Action
        label="Delete"
        title={`Delete ${entry.key}`}
        danger
        effect={() => `${bytes(entry.size ?? 0)} will be deleted. Only a versioned bucket keeps the content.`}
        apply={() => remove(path`/s3/buckets/${bucket}/object`, target(entry))}
      />
    </>
  ));
  const empty = search ? `No name here begins with ${search}` : "No objects. Drop files or folders here to upload them.";
  return (
    <>
      <span class="note selection">{selected.length > 0 && <>{selected.length} selected <Action label="Delete selected" {...deletion(bucket, selected)} /></>}</span>
      <Loaded query={query}>{({ next_token: token }) => (
        <>
          <Table isPage rows={entries} empty={empty} columns={[boxes, ...commonColumns({ bucket, prefix }, ""), ["", actions, "number"]]} />
          {buttons(token === null ? null : { token })}
        </>
      )}</Loaded>
      {preview}
    </>
  );
}

/** How long the search waits for the next key stroke. */
const SEARCH_DELAY_MS = 200;

export function Objects({ bucket, prefix }: Place): JSX.Element {
  const endpoint = useEndpoint();
  const [typed, setTyped] = useState("");
  const [search, setSearch] = useState("");
  useEffect(() => {
    const timer = window.setTimeout(() => { setSearch(typed); }, SEARCH_DELAY_MS);
    return () => { window.clearTimeout(timer); };
  }, [typed]);
  return (
    <Card id="s3-objects" title="Objects" note={<Uploads bucket={bucket} prefix={prefix} />} wide>
      <input type="search" name="search" aria-label="Search by prefix" placeholder="Search by prefix" spellcheck={false} onInput={(event) => { setTyped(event.currentTarget.value); }} />
      <ObjectPage key={search} bucket={bucket} prefix={prefix} search={search} endpoint={endpoint} />
    </Card>
  );
}

function deletionEffect({ is_delete_marker: isMarker, is_current: isCurrent, size }: Entry): string {
  const first = isMarker ? "The delete marker will be removed." : `This version of ${bytes(size ?? 0)} will be destroyed. This cannot be undone.`;
  return isCurrent ? `${first} The previous version, if there is one, becomes current.` : first;
}

export function Versions({ bucket, prefix }: Place): JSX.Element {
  const [[position, buttons], endpoint] = [usePages(), useEndpoint()];
  const [previewButton, preview] = usePreview(bucket);
  const query = useQuery<{ versions: Entry[]; prefixes: string[]; next: Values | null }>(path`/s3/buckets/${bucket}/versions`, { prefix, ...position }, 30_000);
  const state = ({ is_delete_marker: isMarker, is_current: isCurrent }: Entry): JSX.Element => (
    <>
      {isCurrent && !isMarker && <span class="badge small clean">current</span>}
      {isMarker && <span class={`badge small ${isCurrent ? "degraded" : "unknown"}`}>{isCurrent ? "deleted" : "delete marker"}</span>}
    </>
  );
  const actions = (entry: Entry): JSX.Element | false => entry.version !== undefined && (
    <span data-version={entry.version}>
      {!entry.is_current && !entry.is_delete_marker && (
        <Action
          label="Restore"
          title={`Restore ${entry.key}`}
          effect={() => `A copy of the version of ${date(entry.modified_ms ?? 0)} becomes current. Unless versioning is enabled, it replaces the version "null".`}
          apply={() => post(path`/s3/buckets/${bucket}/restore`, target(entry))}
        />
      )}
      {!entry.is_delete_marker && <>{previewButton(entry)}<Share bucket={bucket} entry={entry} suggested={endpoint} /></>}
      <Action
        label="Delete"
        title={`Delete a version of ${entry.key}`}
        danger
        effect={() => deletionEffect(entry)}
        apply={() => remove(path`/s3/buckets/${bucket}/object`, target(entry))}
      />
    </span>
  );
  return (
    <Card id="s3-versions" title="Versions" note="newest first" wide>
      <Loaded query={query}>{({ versions, prefixes, next }) => (
        <>
          <Table isPage rows={withPrefixes(prefixes, versions)} empty="No versions." columns={[
            ...commonColumns({ bucket, prefix }, "versions"),
            ["Version", ({ version }) => <code>{version}</code>],
            ["State", state],
            ["", actions, "number"],
          ]} />
          {buttons(next)}
        </>
      )}</Loaded>
      {preview}
    </Card>
  );
}
