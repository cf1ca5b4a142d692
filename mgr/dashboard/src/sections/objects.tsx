// The object browser: one page of one prefix of a bucket.
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { get, path, remove, upload, url, useQuery } from "../api";
import { Action } from "../change";
import { bytes } from "../format.js";
import { Card } from "../parts.jsx";
import { Loaded, Table, date } from "../table";

interface Entry {
  key: string;
  size?: number;
  modified_ms?: number;
}

interface Page {
  objects: Entry[];
  prefixes: string[];
  next_token: string | null;
}

const UPLOAD_BYTES_MAX = 64 * 1024 * 1024;

export function Objects({ bucket, prefix }: { bucket: string; prefix: string }): JSX.Element {
  const [token, setToken] = useState("");
  const [listing, object] = [path`/s3/buckets/${bucket}/objects`, path`/s3/buckets/${bucket}/object`];
  const link = (target: string, text: string): JSX.Element => <a href={path`#/s3/${bucket}/${target}`}>{text}</a>;
  const parts = prefix.split("/").slice(0, -1);

  async function uploadEffect(_: unknown, file?: File): Promise<string> {
    if (!file || file.size > UPLOAD_BYTES_MAX) throw new Error(`choose a file of at most ${bytes(UPLOAD_BYTES_MAX)}, or use an S3 client`);
    const key = prefix + file.name;
    const existing = (await get<Page>(listing, { prefix: key })).objects.find((entry) => entry.key === key);
    return `${bytes(file.size)} will be stored as ${key}${existing ? `, replacing an object of ${bytes(existing.size ?? 0)}` : ""}.`;
  }

  const note = (
    <>
      {link("", bucket)}{parts.map((part, index) => <> / {link(`${parts.slice(0, index + 1).join("/")}/`, part)}</>)}
      <Action
        label="Upload"
        title={`Upload to ${bucket}/${prefix}`}
        fields={[{ name: "file", label: "File", file: true }]}
        effect={uploadEffect}
        apply={(_, file) => (file ? upload(object, { key: prefix + file.name }, file) : Promise.reject(new Error("choose a file")))}
      />
    </>
  );
  return (
    <Card id="s3-objects" title="Objects" note={note} wide>
      <Loaded query={useQuery<Page>(listing, { prefix, token }, 30_000)}>{({ objects, prefixes, next_token: next }) => (
        <>
          <Table<Entry> rows={[...prefixes.map((key) => ({ key })), ...objects]} empty="No objects." columns={[
            ["Name", ({ key, size }) => {
              const name = key.slice(prefix.length) || key;
              return size === undefined ? link(key, name) : <a href={url(object, { key })} download={name}>{name}</a>;
            }, "text"],
            ["Size", ({ size }) => size !== undefined && bytes(size), "number"],
            ["Modified", ({ modified_ms: modified }) => modified !== undefined && date(modified)],
            ["", ({ key, size }) => size !== undefined && (
              <Action
                label="Delete"
                title={`Delete ${key}`}
                danger
                effect={() => `${bytes(size)} will be deleted. Only a versioned bucket keeps the content.`}
                apply={() => remove(object, { key })}
              />
            ), "number"],
          ]} />
          {next !== null && <button type="button" class="plain" onClick={() => { setToken(next); }}>Next page</button>}
        </>
      )}</Loaded>
    </Card>
  );
}
