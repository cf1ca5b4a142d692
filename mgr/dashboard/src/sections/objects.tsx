// The object browser: one page of the objects or versions below one prefix of a bucket.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { type Values, path, post, remove, url, useQuery } from "../api";
import { Action, Copyable, type Outcome } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { type Column, Loaded, Table, date } from "../table";
import { Upload } from "./upload";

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

const ENDPOINT_SETTING = "ika-s3-endpoint";

const target = ({ key, version }: Entry): Values => (version === undefined ? { key } : { key, version });
const withPrefixes = (prefixes: string[], entries: Entry[]): Entry[] => [...prefixes.map((key) => ({ key })), ...entries];

/** The gateway's address as this browser is likely to reach it. Containers publish their ports on another host. */
function useEndpoint(): string {
  const { data } = useQuery<{ url: string | null; is_on_dashboard_host: boolean }>("/s3/endpoint", {}, 300_000);
  const chosen = localStorage.getItem(ENDPOINT_SETTING);
  if (chosen !== null || !data?.url) return chosen ?? "";
  const gateway = new URL(data.url);
  if (data.is_on_dashboard_host) gateway.hostname = window.location.hostname;
  return gateway.origin;
}

function Share({ bucket, entry, suggested }: { bucket: string; entry: Entry; suggested: string }): JSX.Element {
  async function apply(values: Record<"lifetime" | "endpoint", string>): Promise<Outcome> {
    const { result } = await post<{ url: string; expires_ms: number; access_key: string }>(path`/s3/buckets/${bucket}/link`, { ...target(entry), ...values });
    if (values.endpoint !== suggested) localStorage.setItem(ENDPOINT_SETTING, values.endpoint);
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
    ["Size", ({ size }) => typeof size === "number" && bytes(size), "number"],
    ["Modified", ({ modified_ms: modified }) => modified !== undefined && date(modified)],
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

export function Objects({ bucket, prefix }: Place): JSX.Element {
  const [[position, buttons], endpoint] = [usePages(), useEndpoint()];
  const query = useQuery<{ objects: Entry[]; prefixes: string[]; next_token: string | null }>(path`/s3/buckets/${bucket}/objects`, { prefix, ...position }, 30_000);
  const actions = (entry: Entry): JSX.Element | false => typeof entry.size === "number" && (
    <>
      <Share bucket={bucket} entry={entry} suggested={endpoint} />
      <Action
        label="Delete"
        title={`Delete ${entry.key}`}
        danger
        effect={() => `${bytes(entry.size ?? 0)} will be deleted. Only a versioned bucket keeps the content.`}
        apply={() => remove(path`/s3/buckets/${bucket}/object`, target(entry))}
      />
    </>
  );
  return (
    <Card id="s3-objects" title="Objects" note={<Upload bucket={bucket} prefix={prefix} />} wide>
      <Loaded query={query}>{({ objects, prefixes, next_token: token }) => (
        <>
          <Table rows={withPrefixes(prefixes, objects)} empty="No objects." columns={[...commonColumns({ bucket, prefix }, ""), ["", actions, "number"]]} />
          {buttons(token === null ? null : { token })}
        </>
      )}</Loaded>
    </Card>
  );
}

function deletionEffect({ is_delete_marker: isMarker, is_current: isCurrent, size }: Entry): string {
  const first = isMarker ? "The delete marker will be removed." : `This version of ${bytes(size ?? 0)} will be destroyed. This cannot be undone.`;
  return isCurrent ? `${first} The previous version, if there is one, becomes current.` : first;
}

export function Versions({ bucket, prefix }: Place): JSX.Element {
  const [[position, buttons], endpoint] = [usePages(), useEndpoint()];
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
      {!entry.is_delete_marker && <Share bucket={bucket} entry={entry} suggested={endpoint} />}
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
          <Table rows={withPrefixes(prefixes, versions)} empty="No versions." columns={[
            ...commonColumns({ bucket, prefix }, "versions"),
            ["Version", ({ version }) => <code>{version}</code>],
            ["State", state],
            ["", actions, "number"],
          ]} />
          {buttons(next)}
        </>
      )}</Loaded>
    </Card>
  );
}
